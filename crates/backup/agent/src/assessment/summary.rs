//! The answer to "are we safe?" on one screen, for `eyrie status` and the console's first page. No I/O.

use std::fmt;

use eyrie_archive::config::Config;
use eyrie_archive::wording::duration;
use eyrie_catalog::assessment::{Answer, Answers, Assessment, EvidenceDepth, Finding, Judge, Question, Risk, Stop};
use eyrie_catalog::catalog::Past;
use eyrie_catalog::default_restore::DefaultRestore;
use eyrie_catalog::reach::Reach;
use eyrie_catalog::record::Drilled;
use eyrie_catalog::{Catalog, Completeness, Protection, UnixMillis};
use eyrie_text::{byte_size, command, safe_text};
use serde::Serialize;

use super::risks::name_exposure;
use super::{
    Advisor, AgentState, MilvusReleases, ShownFinding, ShownWarning, describe, find_last_drill, name_releases,
};
use crate::notify::list_receivers;

/// A drill's time stops being an estimate when the archive has grown by this factor, and by [`GROWTH_MIN_BYTES`].
const GROWTH_FACTOR_MAX: u64 = 2;
const GROWTH_MIN_BYTES: u64 = 64 << 20;
/// The findings that the text lists for each question; the others are counted.
const FINDINGS_SHOWN_MAX: usize = 5;

/// The questions in the order and the words of the text.
const QUESTIONS: [(Question, &str); 5] = [
    (Question::Restore, "The newest point can be restored"),
    (Question::History, "History and replicas are intact"),
    (Question::Milvus, "Milvus is well"),
    (Question::Agent, "The backup keeps working"),
    (Question::Risks, "Tested, and no risk is open"),
];

/// Everything that a [`Summary`] is made from.
#[derive(Debug, Clone)]
pub struct Situation<'a> {
    /// The present time.
    pub now: UnixMillis,
    /// The configuration.
    pub config: &'a Config,
    /// The catalog, if it could be read.
    pub catalog: Option<&'a Catalog>,
    /// What it says about the present.
    pub protection: Option<&'a Protection>,
    /// The answers.
    pub assessment: &'a Assessment,
    /// The configured replicas.
    pub replicas: Vec<ReplicaCopy>,
    /// Whether a backup runs.
    pub agent: AgentState,
    /// What the schemas of the collections show about a later restore.
    pub obstacles: Vec<ShownWarning>,
    /// The releases that Milvus runs.
    pub releases: MilvusReleases,
    /// Chooses the next steps.
    pub advisor: Advisor<'a>,
}

#[derive(Debug, Clone, Serialize)]
pub struct ReplicaCopy {
    /// The replica's name in the configuration.
    pub name: String,
    pub address: String,
    /// How far it is behind the archive; `None` if that is not known.
    pub behind_ms: Option<u64>,
    /// The time up to which the replica has a backup, if the replica was read and has no fault.
    #[serde(skip)]
    pub until_ms: Option<UnixMillis>,
}

/// The state of a backup in words and in figures.
#[derive(Debug, Clone, Serialize)]
pub struct Summary {
    /// Whether all answers are yes.
    pub ok: bool,
    /// The result in one sentence.
    pub headline: String,
    pub answers: Answers,
    /// The open findings.
    pub findings: Vec<ShownFinding>,
    /// The standing risks that apply, and that the user has accepted.
    pub accepted_risks: Vec<Risk>,
    /// What does not change an answer, but should be known.
    pub warnings: Vec<ShownWarning>,
    /// The answers and the figures below, in words.
    pub lines: Vec<Line>,
    /// The period of inserts and deletes that a restore would lose; `None` if that is not known.
    pub rows_rpo_ms: Option<u64>,
    /// The period of changes of the metadata that a restore would lose.
    pub metadata_rpo_ms: Option<u64>,
    /// How far back the archive goes.
    pub reach: Option<Reach>,
    /// The estimated time of a restore; `None` if no drill has measured it for an archive of this size.
    pub restore_time_ms: Option<u64>,
    /// When a restore of the newest point in time was last tested.
    pub tested_at_ms: Option<UnixMillis>,
    /// The releases that Milvus runs: one, except during an upgrade; none if that is not known.
    pub milvus_releases: Vec<String>,
    /// Whether the last drill has restored a point in time of these releases; `None` if that is not known.
    pub release_tested: Option<bool>,
    /// The archive's address.
    pub archive: String,
    pub replicas: Vec<ReplicaCopy>,
    /// Whether a backup runs.
    pub agent: AgentState,
    /// The receivers of notifications.
    pub notified: Vec<String>,
}

/// One line of the text.
#[derive(Debug, Clone, Serialize)]
pub struct Line {
    /// What it is about.
    pub label: &'static str,
    /// The answer.
    pub text: String,
}

/// Points to a replica that has a backup, for a user whose archive cannot be read.
fn warn_of_surviving_replica(replica: &ReplicaCopy) -> Option<ShownWarning> {
    let sentence = format!("the replica {} has a backup up to {}", replica.name, replica.until_ms?.to_readable());
    let next = "if the archive is lost, make that replica the archive before you back up again (docs/replicas.md)";
    Some(ShownWarning { sentence, next: next.into() })
}

impl Summary {
    /// The summary of a situation.
    pub fn of(situation: &Situation<'_>) -> Self {
        let Situation { now, config, protection, assessment, .. } = *situation;
        let mut summary = Self {
            ok: assessment.answer_for(Judge::Status) == Answer::Yes,
            headline: situation.write_headline(),
            answers: assessment.answers,
            findings: ShownFinding::list(assessment, situation.advisor),
            accepted_risks: assessment.accepted.clone(),
            warnings: situation.list_warnings(),
            lines: Vec::new(),
            rows_rpo_ms: protection.and_then(|known| known.rows_rpo_ms(now)),
            metadata_rpo_ms: protection.and_then(|known| known.metadata_rpo_ms(now)),
            reach: situation.catalog.and_then(Catalog::reach_in_time),
            restore_time_ms: situation
                .find_measured_drill()
                .filter(|(_, has_grown)| !has_grown)
                .map(|(drill, _)| drill.what.rto_ms),
            tested_at_ms: situation.find_last_drill().map(|drill| drill.at_ms),
            milvus_releases: situation.releases.names.iter().map(|name| safe_text(name)).collect(),
            release_tested: situation.is_release_tested(),
            archive: safe_text(&config.archive.url.to_string()),
            replicas: situation.replicas.clone(),
            agent: situation.agent,
            notified: list_receivers(&config.agent),
        };

        let answers = QUESTIONS.map(|(question, label)| match summary.answers.get(question) {
            Answer::Yes => (label, "yes".to_owned()),
            other => (label, other.name().to_uppercase()),
        });
        let figures = [
            ("A restore now would lose", situation.describe_loss(&summary)),
            ("You can go back to", situation.describe_reach(summary.reach)),
            ("A full restore takes", situation.describe_restore_time()),
            ("Last tested", situation.describe_last_drill()),
            ("Copies", summary.describe_copies()),
            ("Agent", situation.describe_agent()),
            ("Notifications go to", situation.describe_receivers(&summary.notified)),
        ];
        let keys = situation.describe_keys().map(|keys| ("Private keys", keys));
        let accepted: Vec<&str> = assessment.accepted.iter().map(|risk| risk.name()).collect();
        let accepted = (!accepted.is_empty()).then(|| ("Accepted risks", accepted.join(", ")));
        let lines = answers.into_iter().chain(figures).chain(keys).chain(accepted);
        summary.lines = lines.map(|(label, text)| Line { label, text }).collect();
        summary
    }

    fn describe_copies(&self) -> String {
        let describe = |replica: &ReplicaCopy| match replica.behind_ms {
            Some(0) => format!(", and {} (up to date)", replica.address),
            Some(behind_ms) => format!(", and {} ({} behind)", replica.address, duration(behind_ms)),
            None => match replica.until_ms {
                Some(until_ms) => format!(", and {} (up to {})", replica.address, until_ms.to_readable()),
                None => format!(", and {} (NOT known to have a backup)", replica.address),
            },
        };
        self.archive.clone() + &self.replicas.iter().map(describe).collect::<String>()
    }
}

impl Situation<'_> {
    fn write_headline(&self) -> String {
        let subject = if self.has_milvus() { "Milvus" } else { "The store" };
        let answers = self.assessment.answers;
        let first = |question: Question| {
            let effect = (question, answers.get(question));
            let finding = self.assessment.findings.iter().find(|finding| finding.effects().contains(&effect));
            finding.map(|finding| safe_text(&describe(finding))).unwrap_or_default()
        };
        // of equal answers, the last question counts
        let worst =
            [Question::History, Question::Agent, Question::Milvus].into_iter().max_by_key(|one| answers.get(*one));
        match (answers.restore, worst.filter(|question| answers.get(*question) != Answer::Yes)) {
            (Answer::No, _) => format!("{subject} is NOT protected: {}.", first(Question::Restore)),
            (Answer::Unknown, _) => format!("{subject} MAY NOT be protected: {}.", first(Question::Restore)),
            (_, Some(question)) => format!("The backup can be restored, but {}.", first(question)),
            _ if answers.risks != Answer::Yes => self.name_risks(),
            _ if self.has_rows() => "Milvus is protected.".into(),
            _ => "The store's keys are protected. No Milvus is protected: the backup has no rows.".into(),
        }
    }

    /// The headline of a backup that is in order, apart from its test and its standing risks.
    fn name_risks(&self) -> String {
        let mut exposures = Vec::new();
        let mut untested = None;
        let mut findings: Vec<&Finding> = self.assessment.findings.iter().collect();
        findings.sort_by_key(|finding| if let Finding::Risk(risk, _) = finding { Some(*risk) } else { None });
        for finding in findings {
            match finding {
                Finding::Risk(risk, _) => match name_exposure(*risk) {
                    Some(exposure) if exposures.contains(&exposure) => {}
                    Some(exposure) => exposures.push(exposure),
                    None => return format!("Milvus is NOT protected: {}.", describe(finding)),
                },
                _ => untested = Some(safe_text(&describe(finding))),
            }
        }
        let exposures = exposures.join(", or ");
        match untested {
            Some(why) if exposures.is_empty() => format!("Milvus MAY NOT be protected: {why}."),
            Some(why) => format!("Milvus MAY NOT be protected: {why}. It is not protected against {exposures}."),
            None => format!("Milvus is protected against mistakes, but not against {exposures}."),
        }
    }

    fn describe_receivers(&self, configured: &[String]) -> String {
        let report = self.catalog.and_then(Catalog::agent_report);
        match report {
            _ if !configured.is_empty() => configured.join(", "),
            Some(report) if report.reported.poll_secs.is_some() => "no receiver, but a monitor polls the agent".into(),
            Some(_) if self.config.source.endpoints.is_empty() => "not known without the configuration".into(),
            _ => "no receiver (set `agent.notify`)".into(),
        }
    }

    fn has_milvus(&self) -> bool {
        self.config.milvus.is_some() || self.catalog.is_none_or(|catalog| catalog.current().source.objects)
    }

    fn has_rows(&self) -> bool {
        let restorable = self.protection.and_then(|known| known.restorable.as_ref());
        restorable.is_some_and(|point| point.state == Completeness::Complete)
            && self.catalog.is_some_and(Catalog::has_milvus)
    }

    fn list_warnings(&self) -> Vec<ShownWarning> {
        let survivors = self.replicas.iter().filter(|_| self.catalog.is_none());
        survivors.filter_map(warn_of_surviving_replica).chain(self.obstacles.iter().cloned()).collect()
    }

    fn is_release_tested(&self) -> Option<bool> {
        self.releases.are_tested_by(find_last_drill(self.catalog?).map(|drill| &drill.what))
    }

    fn describe_loss(&self, summary: &Summary) -> String {
        let is_unseen = |finding: &Finding| match finding {
            Finding::FilesDamaged(files) => files.depth == EvidenceDepth::Lookup,
            Finding::ArchiveUnreadable(..) | Finding::MilvusMoved(_) => true,
            _ => false,
        };
        if self.assessment.findings.iter().any(is_unseen) {
            return "not known".into();
        }
        if let Some(DefaultRestore::BeforeLoss { loss, .. }) = self.protection.map(|known| &known.default_restore)
            && self.config.keeps_before_loss()
        {
            let time = loss.at_ms.map_or_else(|| format!("revision {}", loss.revision), UnixMillis::to_readable);
            return format!("the changes after {time}: it goes back to before the loss");
        }

        match (summary.metadata_rpo_ms, summary.rows_rpo_ms) {
            (None, _) if summary.reach.is_some() => "everything since the store was last replaced or restored".into(),
            (None, _) => "everything".into(),
            (Some(metadata_ms), _) if !self.has_rows() => format!("at most {} of changes", duration(metadata_ms)),
            (Some(_), Some(rows_ms)) => format!("at most {} of writes", duration(rows_ms)),
            (Some(_), None) => "the writes that Milvus has not flushed; their age is not known".into(),
        }
    }

    fn describe_reach(&self, reach: Option<Reach>) -> String {
        let Some(Reach { continuous_since_ms, oldest_ms }) = reach else {
            return if self.is_archive_unread() { "not known" } else { "no point in time" }.into();
        };
        let oldest = oldest_ms.to_readable();
        match continuous_since_ms {
            Some(since_ms) if since_ms.since(oldest_ms) < eyrie_catalog::limits::ROWS_CURRENT_MS => {
                format!("any time since {}", since_ms.to_readable())
            }
            Some(since_ms) => format!("any time since {}, and some times since {oldest}", since_ms.to_readable()),
            None => format!("some times since {oldest}"),
        }
    }

    fn is_archive_unread(&self) -> bool {
        self.catalog.is_none()
    }

    fn find_last_drill(&self) -> Option<&Past<Drilled>> {
        find_last_drill(self.catalog?)
    }

    /// The last drill that has estimated the time of a restore, and whether the archive has grown much since.
    fn find_measured_drill(&self) -> Option<(&Past<Drilled>, bool)> {
        let catalog = self.catalog?;
        let is_measured = |drill: &&Past<Drilled>| drill.what.is_of_newest() && drill.what.restore_time_ms().is_some();
        let drill = catalog.drills().iter().rfind(is_measured)?;
        let earlier_bytes = drill.what.scope.as_ref()?.archive_bytes;
        let limit_bytes = earlier_bytes.saturating_mul(GROWTH_FACTOR_MAX).saturating_add(GROWTH_MIN_BYTES);
        Some((drill, catalog.totals().bytes > limit_bytes))
    }

    fn describe_restore_time(&self) -> String {
        let drill_command = command!("drill").quote(self.advisor.flags);
        match self.find_measured_drill() {
            None => format!("not known; {drill_command} estimates it"),
            Some((drill, false)) => {
                format!("about {}, without Milvus's start (an estimate by the last drill)", duration(drill.what.rto_ms))
            }
            Some((_, true)) => {
                let size = byte_size(self.catalog.map_or(0, |catalog| catalog.totals().bytes));
                format!(
                    "not known: the objects have grown to {size} since the last drill; {drill_command} estimates it"
                )
            }
        }
    }

    fn describe_last_drill(&self) -> String {
        match self.find_last_drill() {
            Some(drill) => {
                let running = name_releases(&self.releases.names);
                let result = match self.is_release_tested() {
                    _ if !drill.what.ok => "FAILED".to_owned(),
                    _ if drill.what.has_doubt() => "copied everything, but the rows are UNKNOWN".to_owned(),
                    _ if drill.what.scope.as_ref().is_some_and(|scope| scope.is_uncompared) => {
                        "restored the files, but compared NO rows".to_owned()
                    }
                    Some(true) => format!("succeeded, with {running}"),
                    Some(false) => format!("succeeded, but NOT with {running}"),
                    None if self.releases.names.is_empty() => "succeeded".to_owned(),
                    None => format!("succeeded, but perhaps not with {running}"),
                };
                format!("{} ({} ago), {result}", drill.at_ms.to_readable(), duration(self.now.since(drill.at_ms)))
            }
            None if self.is_archive_unread() => "not known".into(),
            None => "never".into(),
        }
    }

    fn describe_agent(&self) -> String {
        let seen = self.catalog.and_then(|catalog| catalog.current().seen);
        let has_failed = self.assessment.findings.iter().any(|one| matches!(one, Finding::Stopped(Stop::Failed(_))));
        match (self.agent, seen) {
            (AgentState::Running, _) if has_failed => "running, but its backup FAILS".into(),
            (AgentState::Running, _) => "running".into(),
            (AgentState::Stopped, Some(seen)) => {
                format!("NOT running; the last backup ended {}", seen.at_ms.to_readable())
            }
            (AgentState::Stopped, None) => "NOT running".into(),
            (AgentState::Unknown, _) => "not known".into(),
        }
    }

    /// The keys, if a restore needs more than one.
    fn describe_keys(&self) -> Option<String> {
        let keys = &self.protection?.restorable.as_ref()?.keys;
        (keys.recipients.len() + usize::from(keys.has_unknown_recipients) > 1).then(|| format!("a restore {keys}"))
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.headline)?;
        let width = self.lines.iter().map(|line| line.label.len()).max().unwrap_or_default();
        for (position, Line { label, text }) in self.lines.iter().enumerate() {
            let gap = if position == 0 || position == QUESTIONS.len() { "\n" } else { "" };
            writeln!(f, "{gap}  {label:width$}   {text}")?;
        }

        for findings in self.findings.chunk_by(|one, other| one.question == other.question) {
            writeln!(f)?;
            for alike in
                findings[..findings.len().min(FINDINGS_SHOWN_MAX)].chunk_by(|one, other| one.next == other.next)
            {
                alike.iter().try_for_each(|finding| writeln!(f, "Problem: {}.", finding.sentence))?;
                writeln!(f, "  Next: {}.", alike[0].next)?;
            }
            if let more @ 1.. = findings.len().saturating_sub(FINDINGS_SHOWN_MAX) {
                writeln!(f, "And {more} more (--output json lists all).")?;
            }
        }
        self.warnings.iter().try_for_each(|warning| write!(f, "\n{warning}"))
    }
}
