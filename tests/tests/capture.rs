//! The backup continues when its source changes, and reports what it archived.
