//! The question before a plan is run.

use std::io::IsTerminal;

use eyrie_archive::Result;
use eyrie_text::printable;

use super::{Output, invalid};

/// Fails unless the user has passed `--yes`, or answers with yes.
pub(super) fn confirm(has_yes_flag: bool, output: Output) -> Result<()> {
    if has_yes_flag {
        return Ok(());
    }
    let refuse = |cause| Err(invalid(cause).advise("to run this plan, pass --yes"));
    if output == Output::Json {
        return refuse("the plan needs a confirmation");
    }

    eprint!("Continue? [y/N] ");
    let mut typed = String::new();
    let read = std::io::stdin().read_line(&mut typed);
    if !std::io::stdin().is_terminal() {
        eprintln!("{}", printable(typed.trim()));
    }
    let is_yes = read.is_ok() && ["y", "yes"].iter().any(|yes| typed.trim().eq_ignore_ascii_case(yes));
    if is_yes { Ok(()) } else { refuse("the plan was not confirmed") }
}
