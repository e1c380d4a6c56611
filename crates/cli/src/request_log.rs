//! The log of requests to buckets, the source and Milvus, which `-v` writes to standard error.

use log::{LevelFilter, Log, Metadata, Record};

/// The crates whose records are shown. Libraries may log headers with secrets.
const SOURCES: [&str; 8] = [
    "eyrie_object_storage",
    "eyrie_archive",
    "eyrie_source",
    "eyrie_capture",
    "eyrie_restore",
    "eyrie_agent",
    "eyrie_milvus_client",
    "eyrie_milvus_logical",
];

struct RequestLog;

/// Starts the log.
pub(crate) fn enable() {
    if log::set_logger(&RequestLog).is_ok() {
        log::set_max_level(LevelFilter::Debug);
    }
}

impl Log for RequestLog {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        SOURCES.iter().any(|source| metadata.target().starts_with(source))
    }

    fn log(&self, record: &Record<'_>) {
        if self.enabled(record.metadata()) {
            eprintln!("debug: {}", record.args());
        }
    }

    fn flush(&self) {}
}
