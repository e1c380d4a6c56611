//! The obvious restore command does the safe thing.
