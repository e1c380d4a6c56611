//! The commands that an undo proposes.

use eyrie_catalog::UnixMillis;
use eyrie_text::safe_text;

use super::Renderer;

/// The flags that another command needs for the same collection in the same Milvus.
const SUBJECT_FLAGS: [&str; 5] = ["--identity", "--milvus-root", "--milvus-address", "--scratch", "--collection"];
/// The proposed file for the map of keys.
const MAP_FILE: &str = "new-keys.csv";

impl Renderer {
    /// The same for a command that always means this period. One with `15m ago` would not continue its undo.
    pub(crate) fn with_period(&self, from_ms: UnixMillis, to_ms: UnixMillis) -> Self {
        let mut fixed = self.clone();
        fixed.typed =
            self.typed.with(&["--from", &from_ms.to_local_millis()]).with(&["--to", &to_ms.to_local_millis()]);
        fixed
    }

    /// The command that takes back the writes of an undo, for a shell.
    pub(crate) fn write_reversal(&self, (from_ms, to_ms): (UnixMillis, UnixMillis), has_new_keys: bool) -> String {
        let command = self.typed.other("undo", &SUBJECT_FLAGS);
        let command = command.with(&["--from", &from_ms.to_local_millis()]).with(&["--to", &to_ms.to_local_millis()]);
        let command = command.with(&["--of-undo"]).with_if(has_new_keys, &["--new-keys", MAP_FILE]);
        safe_text(&command.to_shell())
    }

    pub(super) fn offer_copy(&self, at_ms: UnixMillis, other_name: &str) -> String {
        let command = self.typed.other("restore", &SUBJECT_FLAGS);
        let command = command.with(&["--at", &at_ms.to_string()]).with(&["--as", other_name]);
        format!("to restore a copy of the collection as it was before the period, run {command}")
    }

    pub(super) fn offer_new_keys(&self, may_keep_keys: bool) -> String {
        let command = self.typed.with(&["--new-keys", MAP_FILE]);
        let offer =
            format!("to generate new primary keys, and a file that maps the old keys to the new keys, run {command}");
        match may_keep_keys {
            true => format!(
                "to keep the keys, set the collection's property `allow_insert_auto_id` to true, run this command \
                 again, and remove the property; or, {offer}"
            ),
            false => offer,
        }
    }
}
