//! Waits for the agent's first recoverable point, and tests a restore.

use std::time::{Duration, Instant};

use eyrie_agent::assessment::ShownFinding;
use eyrie_archive::wording::duration;
use eyrie_catalog::assessment::{AlarmKind, EvidenceDepth, Level, Question};
use eyrie_deployment::init::config::IDENTITY;
use eyrie_deployment::init::{AgentFiles, AgentState, Site};
use eyrie_deployment::{Error, ErrorKind, Result};
use eyrie_text::{ArchiveFlags, command, command_name};
use serde::Deserialize;
use serde_json::Value;

use super::{FOR_INIT, facts, inside};
use crate::backup::drill::PROGRESS_LABEL;
use crate::output::is_verbose;

/// Time without progress after which the wait ends. It covers the pull of an image, and the minute for which a new
/// agent waits for its predecessor.
const STALL_LIMIT: Duration = Duration::from_secs(300);
/// Like `STALL_LIMIT`, for an agent that is running and has a critical alarm.
const ALARM_LIMIT: Duration = Duration::from_secs(90);
/// Pause between two queries; each starts several programs.
const POLL: Duration = Duration::from_secs(3);
/// Time between two lines of progress; a first copy can take hours.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(15);

const NOT_PROTECTED: &str = "The agent is installed, but MILVUS IS NOT PROTECTED YET";
const STOPPED: &str = "the agent has stopped";
const OTHER_AGENT: &str = "the agent that responds at `agent.listen` has another source or archive than eyrie.yaml";

/// How the agent came to run.
#[derive(Clone, Copy)]
pub(super) struct Start {
    /// This command has started the agent.
    pub(super) is_new: bool,
    /// An earlier drill does not count, since the agent or the archive has changed.
    pub(super) needs_drill: bool,
}

pub(super) struct Outcome {
    pub(super) verdict: Verdict,
    pub(super) is_healthy: bool,
    pub(super) archives_queue: bool,
    pub(super) warnings: Vec<String>,
}

/// What `status` says where the agent runs.
#[derive(Deserialize)]
pub(super) struct Verdict {
    headline: String,
    pub(super) findings: Vec<ShownFinding>,
    tested_at_ms: Option<u64>,
}

impl Outcome {
    pub(super) fn write_headline(&self) -> String {
        let Verdict { headline, findings, .. } = &self.verdict;
        if findings.is_empty() {
            "Milvus is protected: the backup is running, and a restore was tested.".into()
        } else if findings.iter().all(|finding| finding.risk().is_some()) {
            format!("{headline} The backup is running, and a restore was tested.")
        } else {
            headline.clone()
        }
    }
}

impl Verdict {
    fn read(site: &dyn Site) -> Result<Self> {
        let config = site.layout().config.to_string_lossy();
        let output = site.eyrie().output(&["status", "--config", &config, "--output", "json", FOR_INIT], b"")?;
        serde_json::from_str(&output.stdout)
            .map_err(|_| unprotected(site, &format!("the archive cannot be examined: {}", output.error_summary())))
    }
}

/// Whether the backup does not work. A problem of Milvus or of its etcd is shown, but is no fault of the installation.
fn fails_init(finding: &ShownFinding) -> bool {
    finding.question == Question::Restore
        || finding.level == Level::Critical && finding.kind != AlarmKind::ClusterCritical
}

/// What the agent's status has said of its copies.
#[derive(Default)]
struct Copying {
    copied: u64,
    /// The fewest objects that were waiting.
    least_open: Option<u64>,
}

impl Copying {
    /// Also while Milvus writes objects faster than they are copied, and while large buckets are listed.
    fn has_advanced(&mut self, status: &Value) -> bool {
        let open = status["objects_open"].as_u64().filter(|open| *open > 0);
        let has_fewer = open.is_some_and(|open| self.least_open.is_none_or(|least| open < least));
        if has_fewer {
            self.least_open = open;
        }
        let copied = status["objects_copied"].as_u64().unwrap_or(self.copied);
        let has_copied = std::mem::replace(&mut self.copied, copied) < copied;
        // later copies must not prolong the wait for something else, such as the queue
        let is_first = status["protection"]["restorable"]["state"] != "complete";
        has_fewer || (is_first && (has_copied || status["checking_shards"] == true))
    }
}

pub(super) fn verify(site: &dyn Site, files: &AgentFiles, start: Start) -> Result<Outcome> {
    let process = site.find_process();
    let (status, before) = wait_for_point(site, files, start.is_new)?;

    let has_key = files.secrets.contains_key(IDENTITY);
    let was_tested = !start.needs_drill && before.findings.iter().all(|finding| finding.depth != EvidenceDepth::Drill);
    let verdict = if was_tested {
        facts::note("Drill     the last test restore succeeded");
        before
    } else if has_key {
        drill(site, &before, !is_verbose())?
    } else {
        before
    };

    if site.state()? != AgentState::Running {
        return Err(unprotected(site, STOPPED));
    }
    // An agent that is restarted and exits each time seems to run, and a status without an ID can be another agent's.
    if site.find_process() != process {
        return Err(unprotected(site, "the agent has restarted while it was checked"));
    }

    let mut warnings = Vec::new();
    if !has_key {
        warnings.push(format!(
            "the agent has no private key, so it runs no drills (test restores). Run `{drill}` yourself",
            drill = command!("drill --identity FILE").on(ArchiveFlags::NONE)
        ));
    }
    warnings.extend(warn_of_clear_data(&status));
    let is_healthy = !verdict.findings.iter().any(fails_init);
    Ok(Outcome { verdict, is_healthy, archives_queue: status["has_queue"] == true, warnings })
}

/// An archive that is continued with a key keeps its earlier files as they are.
fn warn_of_clear_data(status: &Value) -> Option<String> {
    let keys = &status["protection"]["restorable"]["keys"];
    let is_any = |field: &str| keys[field].as_u64().is_some_and(|count| count > 0);
    (is_any("clear_objects") || is_any("clear_files")).then(|| {
        "the archive has files that are NOT ENCRYPTED: a key protects only the files that are written after the key \
         was set. To encrypt everything, stop the agent, run this command with --replace and another --archive, and \
         delete the old archive once you no longer need its points in time"
            .into()
    })
}

/// Returns the agent's status, and the verdict, once only a drill is missing.
fn wait_for_point(site: &dyn Site, files: &AgentFiles, is_new: bool) -> Result<(Value, Verdict)> {
    let mut progress_at = Instant::now();
    let mut copying = Copying::default();
    let mut shown = String::new();
    let mut alarm_at: Option<Instant> = None;
    let mut shown_at: Option<Instant> = None;
    loop {
        let mut status = Value::Null;
        let pending = match site.state()? {
            AgentState::Running => match inside::status(site, files) {
                Ok(read) if !is_of_other_agent(&read) => {
                    status = read;
                    find_pending(&status)
                }
                // the new agent will exit, and its log will name the address
                Ok(_) if is_new => Some(OTHER_AGENT.to_owned()),
                Ok(_) => return Err(describe_other_agent()),
                Err(_) => Some("no response from the agent yet".to_owned()),
            },
            AgentState::Starting(why) => Some(why),
            AgentState::Failing(why) => return Err(unprotected(site, &format!("the agent is not running: {why}"))),
            AgentState::Absent | AgentState::Stopped => return Err(unprotected(site, STOPPED)),
        };
        let alarms = Vec::<ShownFinding>::deserialize(&status["alarms"]).unwrap_or_default();
        if let Some(emptied) = alarms.iter().find(|alarm| alarm.kind == AlarmKind::SourceEmptied) {
            return Err(Error::new(ErrorKind::Failed, emptied.sentence.clone())
                .safe("The archive still contains the lost data")
                .advise(concat!(
                    "to restore Milvus, run `",
                    command_name!("recover"),
                    "` with the same flag that selects Milvus"
                )));
        }
        let pending = match pending {
            Some(pending) => pending,
            // the archive itself must confirm what the agent says
            None => {
                let verdict = Verdict::read(site)?;
                match verdict.findings.iter().find(|one| fails_init(one) && one.depth != EvidenceDepth::Drill) {
                    Some(finding) => finding.sentence.clone(),
                    None => return Ok((status, verdict)),
                }
            }
        };

        if copying.has_advanced(&status) {
            progress_at = Instant::now();
        }
        alarm_at = alarms.iter().any(is_lasting).then(|| alarm_at.unwrap_or_else(Instant::now));
        if progress_at.elapsed() > STALL_LIMIT || alarm_at.is_some_and(|at| at.elapsed() > ALARM_LIMIT) {
            let others = alarms.iter().filter(|alarm| fails_init(alarm));
            let others = others.map(|alarm| format!("{} ({})", alarm.sentence, alarm.next));
            let causes: Vec<String> = std::iter::once(pending).chain(others).collect();
            return Err(unprotected(site, &format!("the backup makes no progress: {}", causes.join("; "))));
        }
        if pending != shown && shown_at.is_none_or(|at| at.elapsed() > PROGRESS_INTERVAL) {
            shown_at = Some(Instant::now());
            // the agent's advice is for its own flags
            eprintln!("Waiting   {}", pending.lines().next().unwrap_or_default());
            shown = pending;
        }
        std::thread::sleep(POLL);
    }
}

/// The agent of another Milvus can have the address.
fn is_of_other_agent(status: &Value) -> bool {
    !status["backup_id"].is_string() || status["backup_id"] != status["expected_backup_id"]
}

fn describe_other_agent() -> Error {
    Error::new(ErrorKind::Failed, OTHER_AGENT).safe(NOT_PROTECTED).advise(
        "run the same command with --replace, which restarts this Milvus's agent with the current eyrie.yaml. If \
         the agent of another Milvus has that address, first set another address in `agent.listen`",
    )
}

/// What keeps this status from being that of a complete and current backup.
fn find_pending(status: &Value) -> Option<String> {
    let protection = &status["protection"];
    let open = status["objects_open"].as_u64().unwrap_or(0);
    let rows = &protection["row_log"];
    let has_rows = rows["gap"].is_null() && rows["until_ms"].is_number();

    if status["running"] != true {
        Some(status["trouble"].as_str().unwrap_or("the agent is starting").to_owned())
    } else if protection["restorable"]["state"] != "complete" {
        let left = status["objects_left_ms"].as_u64().map(|ms| format!(", about {} left", duration(ms)));
        Some(match open {
            _ if status["checking_shards"] == true => {
                "the agent is checking the objects that the workers copied".to_owned()
            }
            0 => "no point in time is complete yet".to_owned(),
            _ => format!("{} to copy{}", eyrie_text::plural(open, "object"), left.unwrap_or_default()),
        })
    } else if status["has_queue"] == true && !has_rows {
        Some("the message queue is not archived yet".to_owned())
    } else if status["has_reported"] != true {
        Some("the agent has not stored its findings yet".to_owned())
    } else {
        None
    }
}

/// Whether this is a critical alarm that a long first copy does not explain.
fn is_lasting(alarm: &ShownFinding) -> bool {
    use AlarmKind::{Behind, ClusterCritical, NeverBackedUp, Stopped};
    alarm.level == Level::Critical && !matches!(alarm.kind, Stopped | NeverBackedUp | Behind | ClusterCritical)
}

/// Returns the verdict after the drill.
fn drill(site: &dyn Site, before: &Verdict, is_brief: bool) -> Result<Verdict> {
    let layout = site.layout();
    let config = layout.config.display().to_string();
    let identity = layout.secrets.join(IDENTITY).display().to_string();
    let mut args = vec!["backup", "drill", "--config", config.as_str(), "--identity", identity.as_str()];
    args.extend(is_brief.then_some(FOR_INIT));
    // its progress also keeps the connection of `exec` from being closed as idle
    let show = |text: &str| {
        if let Some((PROGRESS_LABEL, progress)) = text.split_once(": ") {
            eprintln!("Waiting   test restore: {progress}");
        }
    };
    let drilled = site.eyrie().stream(&args, b"", show)?;
    facts::note(indent("Drill", &drilled.stdout));
    // The verdict says if Milvus has kept the drill from comparing rows. After a restore, the agent starts before Milvus.
    if let Some(code @ (0 | crate::backup::REFUSED)) = drilled.code {
        let verdict = wait_for_drill_result(site)?;
        if code == 0 || verdict.tested_at_ms != before.tested_at_ms {
            return Ok(verdict);
        }
    }
    if drilled.code == Some(crate::backup::UNKNOWN) {
        return Err(Error::new(ErrorKind::Failed, "this release of Eyrie cannot verify a restore of this Milvus")
            .safe("The agent is installed and copies everything, but MILVUS MAY NOT BE PROTECTED")
            .advise("upgrade Eyrie to a release that knows this Milvus, then run the same command with --replace"));
    }
    Err(Error::new(ErrorKind::Failed, format!("the drill (test restore) failed: {}", drilled.error_summary()))
        .safe(NOT_PROTECTED)
        .advise("fix the cause above, then run the same command again"))
}

/// The agent reads the result from the archive, and only then repeats the checks that wait for a drill.
fn wait_for_drill_result(site: &dyn Site) -> Result<Verdict> {
    let deadline = Instant::now() + ALARM_LIMIT;
    loop {
        let verdict = Verdict::read(site)?;
        if !verdict.findings.iter().any(fails_init) || Instant::now() > deadline {
            return Ok(verdict);
        }
        std::thread::sleep(POLL);
    }
}

fn unprotected(site: &dyn Site, cause: &str) -> Error {
    facts::note(indent("Log", &site.log()));
    Error::new(ErrorKind::Failed, cause).safe(NOT_PROTECTED).advise(
        "fix the cause shown in the agent's log above, then run the same command again. Add --replace if a setting has \
         changed",
    )
}

fn indent(label: &str, text: &str) -> String {
    format!("{label:<10}{}", text.trim_end().replace('\n', "\n          "))
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use eyrie_test_support::{assert_says, phrase};
    use serde_json::json;

    use super::*;

    #[test]
    fn check_and_drill_accept_the_flag_for_init() {
        for command in ["status", "drill"] {
            assert!(crate::backup::Arguments::try_parse_from(["backup", command, FOR_INIT]).is_ok(), "{command}");
        }
    }

    #[test]
    fn only_a_status_with_the_expected_id_counts() {
        let is_other = |found: Option<&str>, expected: Option<&str>| {
            is_of_other_agent(&json!({"backup_id": found, "expected_backup_id": expected}))
        };
        assert!(!is_other(Some("own"), Some("own")));
        assert!(is_other(Some("other"), Some("own")) && is_other(None, Some("own")) && is_other(None, None));
    }

    #[test]
    fn a_first_backup_advances_while_it_copies_or_checks_shards() {
        let mut copying = Copying::default();
        let mut advances = |copied: u64, open: u64, is_checking: bool| {
            copying
                .has_advanced(&json!({"objects_copied": copied, "objects_open": open, "checking_shards": is_checking}))
        };
        assert!(!advances(0, 0, false) && advances(0, 0, true) && advances(1, 100, false));
        assert!(advances(2, 150, false), "Milvus writes faster");
        assert!(!advances(2, 160, false));

        let status = json!({"running": true, "objects_open": 5, "objects_left_ms": 600_000});
        let pending = find_pending(&status).unwrap();
        assert_says!(pending, "objects_are_pending", 5, "10 minutes");
        assert_eq!(pending, phrase!("objects_are_pending", 5, "10 minutes"));
    }

    #[test]
    fn only_a_running_backup_with_objects_and_rows_ends_the_wait() {
        let protection = json!({"restorable": {"state": "complete"}, "row_log": {"until_ms": 1, "gap": null}});
        let good = json!({"running": true, "has_reported": true, "has_queue": true, "protection": protection});
        assert_eq!(find_pending(&good), None);

        for (pointer, value) in [
            ("/running", json!(false)),
            ("/protection/restorable", Value::Null),
            ("/protection/restorable/state", json!("metadata_only")),
            ("/protection/row_log", Value::Null),
            ("/protection/row_log/gap", json!({"cause": "unread"})),
        ] {
            let mut status = good.clone();
            *status.pointer_mut(pointer).unwrap() = value;
            assert!(find_pending(&status).is_some(), "{pointer}");
        }
    }
}
