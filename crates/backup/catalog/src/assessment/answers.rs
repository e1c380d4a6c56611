//! The questions, their answers, and which command depends on which.

use serde::{Deserialize, Serialize};

use super::Finding;

/// A question about a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Question {
    /// Can the newest point in time be restored?
    Restore,
    /// Is Milvus well? Damage of the archive never answers this.
    Milvus,
    /// Are the earlier points in time and the replicas intact?
    History,
    /// Does the agent do its work? A backup that has no agent has no finding here.
    Agent,
    /// Was a restore tested, and is each standing risk accepted?
    Risks,
}

/// An answer, from the best to the worst.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Answer {
    /// The evidence has no finding.
    #[default]
    Yes,
    /// Evidence that is needed could not be gathered.
    Unknown,
    /// A finding is open.
    No,
}

/// The answer to each [`Question`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Answers {
    /// See [`Question::Restore`].
    pub restore: Answer,
    /// See [`Question::History`].
    pub history: Answer,
    /// See [`Question::Milvus`].
    pub milvus: Answer,
    /// See [`Question::Agent`].
    pub agent: Answer,
    /// See [`Question::Risks`].
    pub risks: Answer,
}

/// Something that says whether all is well.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Judge {
    /// `status`, `doctor`, `/healthz`, the notifications, the heartbeat and the console.
    Status,
    /// `check`.
    Check,
    /// `verify`.
    Verify,
    /// `take`, `list` and `drill`.
    Backup,
    /// `recover`, before it says that nothing is lost.
    Recover,
}

impl Judge {
    /// The questions that must be answered with yes.
    pub fn questions(self) -> &'static [Question] {
        match self {
            Self::Status => &[Question::Restore, Question::Milvus, Question::History, Question::Agent, Question::Risks],
            Self::Check => &[Question::Restore, Question::Milvus, Question::History, Question::Agent],
            Self::Verify => &[Question::Restore, Question::History],
            Self::Backup => &[Question::Restore],
            Self::Recover => &[Question::Milvus],
        }
    }
}

impl Answer {
    /// The exit code of a command with this answer.
    pub fn exit_code(self) -> i32 {
        match self {
            Self::Yes => 0,
            Self::No => 1,
            Self::Unknown => 2,
        }
    }

    /// The answer's name in text, JSON and metrics.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

impl Answers {
    /// The answer to a question.
    pub fn get(self, question: Question) -> Answer {
        match question {
            Question::Restore => self.restore,
            Question::History => self.history,
            Question::Milvus => self.milvus,
            Question::Agent => self.agent,
            Question::Risks => self.risks,
        }
    }

    /// These answers, with unknown in place of yes for the questions that `judge` does not ask.
    #[must_use]
    pub fn examined_by(self, judge: Judge) -> Self {
        Self::from_fn(|question| match judge.questions().contains(&question) {
            true => self.get(question),
            false => self.get(question).max(Answer::Unknown),
        })
    }

    pub(super) fn of(findings: &[Finding]) -> Self {
        Self::from_fn(|asked| {
            let effects = findings.iter().flat_map(Finding::effects);
            effects.filter(|(question, _)| *question == asked).map(|(_, answer)| *answer).max().unwrap_or_default()
        })
    }

    fn from_fn(answer: impl Fn(Question) -> Answer) -> Self {
        Self {
            restore: answer(Question::Restore),
            history: answer(Question::History),
            milvus: answer(Question::Milvus),
            agent: answer(Question::Agent),
            risks: answer(Question::Risks),
        }
    }
}
