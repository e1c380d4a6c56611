//! The answer to "are we safe?" on one screen, for `eyrie status` and the console's first page. No I/O.

use std::fmt;

use eyrie_archive::config::Config;
use eyrie_archive::wording::duration;
use eyrie_catalog::assessment::{Answer, Answers, Assessment, EvidenceDepth, Finding, Judge, Question, Subject};
use eyrie_catalog::catalog::Past;
use eyrie_catalog::default_restore::DefaultRestore;
use eyrie_catalog::reach::Reach;
use eyrie_catalog::record::Drilled;
use eyrie_catalog::{Catalog, Completeness, Protection, UnixMillis};
use eyrie_text::{ArchiveFlags, byte_size, command, safe_text};
use serde::Serialize;

use super::{Advisor, MilvusReleases, SharedPlace, describe, find_last_drill, name_releases};
use crate::notify::describe_receiver;

/// A drill's time stops being an estimate when the archive has grown by this factor, and by [`GROWTH_MIN_BYTES`].
const GROWTH_FACTOR_MAX: u64 = 2;
const GROWTH_MIN_BYTES: u64 = 64 << 20;
/// The findings that the text lists for each question; the others are counted.
const FINDINGS_SHOWN_MAX: usize = 3;

/// The questions in the order and the words of the text.
const QUESTIONS: [(Question, &str); 3] = [
    (Question::Restore, "The newest point can be restored"),
    (Question::History, "History and replicas are intact"),
    (Question::Milvus, "Milvus is well"),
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
    /// The agent's alarms that answer none of the questions, or that its alarms could not be read.
    pub agent_warnings: Vec<ShownWarning>,
    /// What the schemas of the collections show about a later restore.
    pub obstacles: Vec<ShownWarning>,
    /// What all copies share with Milvus.
    pub shared_place: Option<SharedPlace>,
    /// The releases that Milvus runs.
    pub releases: MilvusReleases,
    /// Chooses the next steps.
    pub advisor: Advisor<'a>,
}

/// Whether an agent or a `tail` writes the archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum AgentState {
    /// One does.
    Running,
    /// None does.
    Stopped,
    /// The archive cannot be read.
    Unknown,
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
    /// Whether all three answers are yes.
    pub ok: bool,
    /// The result in one sentence.
    pub headline: String,
    pub answers: Answers,
    /// The open findings.
    pub findings: Vec<ShownFinding>,
    /// What does not change an answer, but should be known: standing risks, and the agent's own alarms.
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

/// A finding with its words.
#[derive(Debug, Clone, Serialize)]
pub struct ShownFinding {
    /// The name of its cause.
    pub code: &'static str,
    /// The most important question that it answers.
    pub question: Question,
    /// The finding's answer to that question.
    pub answer: Answer,
    /// What it is about.
    pub subject: Subject,
    /// How thorough its evidence is.
    pub depth: EvidenceDepth,
    /// What is wrong.
    pub sentence: String,
    /// What to do.
    pub next: String,
}

/// A standing risk, or an alarm about the agent's own work.
#[derive(Debug, Clone, Serialize)]
pub struct ShownWarning {
    /// What it is.
    pub sentence: String,
    /// What to do.
    pub next: String,
}

/// One line of the text.
#[derive(Debug, Clone, Serialize)]
pub struct Line {
    /// What it is about.
    pub label: &'static str,
    /// The answer.
    pub text: String,
}

impl ShownFinding {
    /// All findings of an assessment.
    pub fn list(assessment: &Assessment, advisor: Advisor<'_>) -> Vec<Self> {
        let show = |finding: &Finding| {
            let (question, answer) = finding.main_effect();
            let sentence = safe_text(&describe(finding));
            let next = safe_text(&advisor.advise(finding));
            Self {
                code: finding.code(),
                question,
                answer,
                subject: finding.subject(),
                depth: finding.depth(),
                sentence,
                next,
            }
        };
        assessment.findings.iter().map(show).collect()
    }
}

impl ShownWarning {
    /// An alarm about the agent's own work.
    pub(super) fn of_agent_alarm(sentence: String) -> Self {
        Self { sentence, next: "read the agent's log".into() }
    }

    /// The warning that the answers do not include what only the agent knows.
    pub(super) fn of_silent_agent(config: &Config) -> Self {
        let sentence = format!(
            "the agent of this backup does not respond at {} (`agent.listen`), so the answers leave out lost files in \
             Milvus's bucket, problems of etcd, and failed jobs",
            config.agent.listen
        );
        let heal = command!("heal --dry-run").quote(&config.caller.flags);
        Self { sentence, next: format!("run this command on the agent's machine, or check the bucket with {heal}") }
    }

    /// Points to a replica that has a backup, for a user whose archive cannot be read.
    fn of_surviving_replica(replica: &ReplicaCopy) -> Option<Self> {
        let sentence = format!("the replica {} has a backup up to {}", replica.name, replica.until_ms?.to_readable());
        let next = "if the archive is lost, make that replica the archive before you back up again (docs/replicas.md)";
        Some(Self { sentence, next: next.into() })
    }

    /// The warning about copies that would all be lost with Milvus, unless the user has accepted that.
    pub fn of_shared_place(place: Option<SharedPlace>, catalog: &Catalog, flags: &ArchiveFlags) -> Option<Self> {
        let place = place?;
        if catalog.accepts_shared_place() || catalog.replica().is_some() {
            return None;
        }
        let next = format!(
            "add a replica on another server (docs/replicas.md). To accept this risk, run {}",
            command!("acknowledge --shared-place").quote(flags)
        );
        Some(Self { sentence: format!("the archive is {place}"), next })
    }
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
            notified: config.agent.notify.iter().map(describe_receiver).collect(),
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
            (
                "Notifications go to",
                if summary.notified.is_empty() { NOBODY.into() } else { summary.notified.join(", ") },
            ),
        ];
        let keys = situation.describe_keys().map(|keys| ("Private keys", keys));
        summary.lines =
            answers.into_iter().chain(figures).chain(keys).map(|(label, text)| Line { label, text }).collect();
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

const NOBODY: &str = "no receiver (set `agent.notify`)";

impl Situation<'_> {
    fn write_headline(&self) -> String {
        let subject = if self.has_milvus() { "Milvus" } else { "The store" };
        let answers = self.assessment.answers;
        let first = |question: Question| {
            let effect = (question, answers.get(question));
            let finding = self.assessment.findings.iter().find(|finding| finding.effects().contains(&effect));
            finding.map(|finding| safe_text(&describe(finding))).unwrap_or_default()
        };
        let safe = "The backup can be restored, but";
        match (answers.restore, answers.milvus, answers.history) {
            (Answer::No, ..) => format!("{subject} is NOT protected: {}.", first(Question::Restore)),
            (Answer::Unknown, ..) => format!("{subject} MAY NOT be protected: {}.", first(Question::Restore)),
            (_, Answer::No | Answer::Unknown, _) => format!("{safe} {}.", first(Question::Milvus)),
            (_, _, Answer::No | Answer::Unknown) => format!("{safe} {}.", first(Question::History)),
            _ if self.has_rows() => "Milvus is protected.".into(),
            _ => "The store's keys are protected. No Milvus is protected: the backup has no rows.".into(),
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
        let place = self
            .catalog
            .and_then(|catalog| ShownWarning::of_shared_place(self.shared_place, catalog, self.advisor.flags));
        let survivors = self.replicas.iter().filter(|_| self.catalog.is_none());
        let survivors = survivors.filter_map(ShownWarning::of_surviving_replica);
        survivors
            .chain(self.agent_warnings.iter().chain(&self.obstacles).cloned())
            .chain(self.warn_of_release())
            .chain(place)
            .collect()
    }

    /// A failed or doubted drill is a finding, and a backup without any drill says so.
    fn warn_of_release(&self) -> Option<ShownWarning> {
        let drill = &self.find_last_drill()?.what;
        if drill.has_doubt() || self.is_release_tested() != Some(false) {
            return None;
        }

        let sentence = format!(
            "no restore was tested since the change from {} to {}",
            name_releases(drill.milvus_releases().filter(|_| drill.ok)?),
            name_releases(&self.releases.names)
        );
        Some(ShownWarning {
            sentence,
            next: format!("run {}, or wait for the agent's drill", command!("drill").quote(self.advisor.flags)),
        })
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
            return if self.agent == AgentState::Unknown { "not known" } else { "no point in time" }.into();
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
                    Some(true) => format!("succeeded, with {running}"),
                    Some(false) => format!("succeeded, but NOT with {running}"),
                    None if self.releases.names.is_empty() => "succeeded".to_owned(),
                    None => format!("succeeded, but perhaps not with {running}"),
                };
                format!("{} ({} ago), {result}", drill.at_ms.to_readable(), duration(self.now.since(drill.at_ms)))
            }
            None if self.agent == AgentState::Unknown => "not known".into(),
            None => "never".into(),
        }
    }

    fn describe_agent(&self) -> String {
        let seen = self.catalog.and_then(|catalog| catalog.current().seen);
        match (self.agent, seen) {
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
            for finding in findings.iter().take(FINDINGS_SHOWN_MAX) {
                writeln!(f, "Problem: {}.", finding.sentence)?;
            }
            if let more @ 1.. = findings.len().saturating_sub(FINDINGS_SHOWN_MAX) {
                writeln!(f, "  and {more} more (--output json lists all)")?;
            }
            writeln!(f, "  Next: {}.", findings[0].next)?;
        }
        self.warnings.iter().try_for_each(|warning| write!(f, "\n{warning}"))
    }
}

impl fmt::Display for ShownWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Warning: {}.\n  Next: {}.", self.sentence, self.next)
    }
}
