//! Whether Milvus's queue can be read, and how long it lets the backup be away.

use eyrie_archive::config::Config;
use eyrie_capture::QueueRetention;
use eyrie_text::ArchiveFlags;

use super::rules::{Finding, Severity};

/// The finding about the configured queue, if there is one.
pub(super) async fn examine(config: &Config) -> Option<Finding> {
    let (severity, kind, what, then) = match QueueRetention::read(config).await {
        Ok(None) => return None,
        Ok(Some(retention)) if retention.is_risky() => {
            (Severity::Warning, "queue-retention", retention.describe(), retention.advise())
        }
        Ok(Some(retention)) => (
            Severity::Note,
            "queue-retention",
            retention.describe(),
            "No action is needed, unless the backup may be down for longer".to_owned(),
        ),
        Err(error) => {
            let what = format!("Milvus's message queue cannot be read: {}", error.cause);
            (Severity::Warning, "queue-unreadable", what, error.next_step(ArchiveFlags::NONE).to_owned())
        }
    };
    Some(Finding { severity, kind, about: "message queue".into(), what, then })
}
