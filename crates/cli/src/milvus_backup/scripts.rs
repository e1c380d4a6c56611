//! The standard output, which scripts expect to be that of Zilliz's program. Eyrie's own explanations go to the standard
//! error.

use eyrie_milvus_logical::store::{Listed, State};
use serde_json::Value;

use super::Context;
use crate::progress::Output;

impl Context {
    /// Prints the result of a command: as JSON, or as Eyrie's own text and the one that scripts expect.
    pub(super) fn print_result(&self, event: &Value, own: &str, for_scripts: &str) {
        if self.output == Output::Text {
            eprint!("{own}");
        }
        self.output.print(event, for_scripts);
    }

    /// The last line after a successful `create` or `restore`.
    pub(super) fn write_duration(&self) -> String {
        format!("duration:{:.2} s\n", self.began.elapsed().as_secs_f64())
    }
}

/// A name on each line. A script that keeps the newest backups must not count an incomplete one among them.
pub(super) fn list_names(listed: &[Listed]) -> String {
    let complete = listed.iter().filter(|one| matches!(one.state, State::Whole));
    format!(">> Backups:\n{}", complete.map(|one| format!("{}\n", one.name)).collect::<String>())
}
