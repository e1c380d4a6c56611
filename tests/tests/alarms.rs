//! Alarms of the agent and the console follow states.
