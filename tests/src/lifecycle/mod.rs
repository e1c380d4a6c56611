//! Random histories of a backup, checked against a model.
