//! Findings and warnings with their words, as every command, page and notification shows them.

use std::fmt;

use eyrie_catalog::assessment::{AlarmKind, Answer, Assessment, EvidenceDepth, Finding, Level, Question, Subject};
use eyrie_text::safe_text;
use serde::{Deserialize, Serialize};

use super::{Advisor, describe};

/// A finding with its words.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShownFinding {
    /// The name of its cause.
    pub code: String,
    /// The name of its alarm.
    #[serde(rename = "state")]
    pub kind: AlarmKind,
    pub level: Level,
    /// The most important question that it answers.
    pub question: Question,
    /// The finding's answer to that question.
    pub answer: Answer,
    /// What it is about.
    pub subject: Subject,
    /// How thorough its evidence is.
    pub depth: EvidenceDepth,
    /// What is wrong, without a full stop.
    pub sentence: String,
    /// What to do, without a full stop.
    pub next: String,
}

/// Something that changes no answer, but should be known.
#[derive(Debug, Clone, Serialize)]
pub struct ShownWarning {
    /// What it is.
    pub sentence: String,
    /// What to do.
    pub next: String,
}

impl ShownFinding {
    pub fn of(finding: &Finding, advisor: Advisor<'_>) -> Self {
        let (question, answer) = finding.main_effect();
        let one_line = |text: String| safe_text(&text.lines().map(str::trim).collect::<Vec<_>>().join(" "));
        Self {
            code: finding.code().into(),
            kind: finding.kind(),
            level: finding.kind().level(),
            question,
            answer,
            subject: finding.subject(),
            depth: finding.depth(),
            sentence: one_line(describe(finding)),
            next: one_line(advisor.advise(finding)),
        }
    }

    /// All findings of an assessment.
    pub fn list(assessment: &Assessment, advisor: Advisor<'_>) -> Vec<Self> {
        assessment.findings.iter().map(|finding| Self::of(finding, advisor)).collect()
    }

    /// The name of its standing risk, if it is one.
    pub fn risk(&self) -> Option<&str> {
        matches!(self.subject, Subject::Risk { .. }).then(|| self.subject.name())
    }

    /// The sentence, with a capital letter and a full stop.
    pub fn to_sentence(&self) -> String {
        let has_name = ["etcd", "eyrie"].iter().any(|name| self.sentence.starts_with(name));
        let mut letters = self.sentence.chars();
        let first = letters.next().map(|first| if has_name { first } else { first.to_ascii_uppercase() });
        first.into_iter().chain(letters).chain(['.']).collect()
    }
}

/// Formats as one line.
impl fmt::Display for ShownFinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} Next: {}.", self.to_sentence(), self.next)
    }
}

impl fmt::Display for ShownWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Warning: {}.\n  Next: {}.", self.sentence, self.next)
    }
}
