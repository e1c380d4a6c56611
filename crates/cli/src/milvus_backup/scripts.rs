//! The output under the name `milvus-backup`, where scripts expect that of Zilliz's program. Eyrie's own explanations then
//! go to the standard error.

use eyrie_milvus_logical::store::{Listed, State};
use serde_json::Value;

use super::Context;
use crate::output::out;
use crate::progress::Output;

impl Context {
    /// Prints the result of a command: as JSON, as Eyrie's own text, or as the one that scripts expect.
    pub(super) fn print_result(&self, event: &Value, own: &str, for_scripts: &str) {
        if self.serves_scripts && self.output == Output::Text {
            eprint!("{own}");
            out(for_scripts);
        } else {
            self.output.print(event, own);
        }
    }

    /// The last line after a successful `create` or `restore`.
    pub(super) fn write_duration(&self) -> String {
        format!("duration:{:.2} s\n", self.began.elapsed().as_secs_f64())
    }
}

/// Prints a name on each line. A script that keeps the newest backups must not count an incomplete one among them.
pub(super) fn print_names(listed: &[Listed]) {
    let mut page = ">> Backups:\n".to_owned();
    for one in listed {
        match one.state {
            State::Whole => page += &format!("{}\n", one.name),
            _ => eprint!("Not listed: {}", super::list::page(std::slice::from_ref(one))),
        }
    }
    out(&page);
}
