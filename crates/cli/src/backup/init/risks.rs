//! Shows the standing risks of a new installation, and asks once whether the user accepts them.

use std::io::IsTerminal;

use eyrie_agent::assessment::{ShownFinding, advise_on_risk, propose_acceptance};
use eyrie_deployment::init::Site;
use eyrie_text::{ArchiveFlags, command};

use super::access::ask;
use crate::output::line;

/// Without a terminal, or after a no, it prints the command that accepts them.
pub(super) fn settle(site: &dyn Site, findings: &[ShownFinding]) {
    let names: Vec<&str> = findings.iter().filter_map(ShownFinding::risk).collect();
    if names.is_empty() {
        return;
    }
    line(&format!("\n{} fails until you end or accept these risks:", command!("status").quote(ArchiveFlags::NONE)));
    for (finding, risk) in findings.iter().filter_map(|finding| Some((finding, finding.risk()?.parse().ok()?))) {
        let advice = advise_on_risk(risk, ArchiveFlags::NONE);
        line(&format!("  {}: {}.\n    To end it, {advice}.", risk.name(), finding.sentence));
    }

    let is_yes = |answer: String| ["y", "yes"].contains(&answer.trim().to_lowercase().as_str());
    if std::io::stdin().is_terminal() && ask("Accept these risks, as for a trial? [y/N] ").is_some_and(is_yes) {
        let config = site.layout().config.to_string_lossy();
        match site.eyrie().output(&["backup", "acknowledge", "--config", &config, "--risk", &names.join(",")], b"") {
            Ok(output) if output.code == Some(0) => return line(output.stdout.trim_end()),
            Ok(output) => line(&format!("Warning: the risks are not accepted: {}", output.error_summary())),
            Err(error) => line(&format!("Warning: the risks are not accepted: {}", error.what())),
        }
    }
    line(&format!("To accept them, run in this folder:\n  {}", propose_acceptance(&names).on(ArchiveFlags::NONE)));
}
