//! Outputs hide secrets and escape control characters.
