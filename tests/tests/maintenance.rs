//! Verification and retention destroy nothing good.
