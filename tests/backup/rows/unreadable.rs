//! A message that cannot be decoded may be any write, so no command claims to have all writes.

use anyhow::{Result, ensure};

use super::small_queue::SmallQueue;

#[test]
fn an_unreadable_message_is_admitted_by_history_and_by_a_restore() -> Result<()> {
    let mut queue = SmallQueue::start("")?;
    queue.take_ok()?;
    queue.insert(30)?;
    queue.take_ok()?;
    queue.milvus.backup_ok("history")?;

    queue.insert(5)?;
    queue.append_unreadable()?;
    queue.take()?;

    let history = queue.milvus.backup("history")?;
    ensure!(history.code == 3 && history.text.contains("MAY BE MISSING"), "{history:?}");
    let restored = queue.milvus.backup(&format!("restore {}", queue.targets("new")))?;
    ensure!(matches!(restored.code, 3 | 4) && !restored.text.contains("Restored and verified"), "{restored:?}");
    Ok(())
}
