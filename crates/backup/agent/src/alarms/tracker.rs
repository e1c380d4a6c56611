//! Decides which notices to send: one when an alarm begins, and one when it ends.

use std::collections::BTreeMap;

use eyrie_catalog::assessment::AlarmKind;
use serde::{Deserialize, Serialize};

use super::Health;
use super::notices::{NoticeTexts, describe_notices};
use crate::notify::Severity;

/// An alarm has ended when it has been absent this long. A backup that fails soon after each restart is one alarm.
const END_AFTER_MS: u64 = 5000;
/// The subject of the alarm with which an agent ends, and which the next agent ends.
pub(crate) const WHOLE_AGENT: &str = "agent";

/// The alarms whose beginning was notified. Stored as JSON, so that a restart neither repeats nor omits a notice.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct NoticeTracker {
    open: Vec<OpenAlarm>,
    /// Since when each alarm has been present without a notice.
    #[serde(skip)]
    waiting: BTreeMap<(AlarmKind, String), u64>,
}

#[derive(Debug, Serialize, Deserialize)]
struct OpenAlarm {
    kind: AlarmKind,
    subject: String,
    /// `None` if an agent on another machine has begun the alarm, and may not have delivered that.
    sentence: Option<String>,
    /// This process has begun the alarm.
    #[serde(skip)]
    is_new: bool,
    #[serde(skip)]
    absent_since_ms: Option<u64>,
}

/// The beginning or the end of an alarm.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct AlarmChange {
    pub kind: AlarmKind,
    pub subject: String,
    pub event: &'static str,
    pub severity: Severity,
    pub text: String,
}

impl NoticeTracker {
    /// The changes since the last call.
    pub(crate) fn update(&mut self, health: &Health, steady_ms: u64) -> Vec<AlarmChange> {
        if !health.may_notify {
            return Vec::new();
        }
        let mut changes = self.begin(health, steady_ms);
        self.open.retain_mut(|open| {
            if open.may_last(health) {
                open.absent_since_ms = None;
                return true;
            }
            if steady_ms.saturating_sub(*open.absent_since_ms.get_or_insert(steady_ms)) < END_AFTER_MS {
                return true;
            }
            changes.push(open.end(health));
            false
        });
        changes
    }

    /// Begins the alarm about an agent that ends.
    pub(crate) fn stop(&mut self, event: &'static str, severity: Severity, text: String) -> AlarmChange {
        let kind = AlarmKind::Stopped;
        self.open.retain(|open| !open.is(kind, WHOLE_AGENT));
        self.open.push(OpenAlarm {
            kind,
            subject: WHOLE_AGENT.into(),
            sentence: Some(text.clone()),
            is_new: true,
            absent_since_ms: None,
        });
        AlarmChange { kind, subject: WHOLE_AGENT.into(), event, severity, text }
    }

    /// The beginnings of the open alarms, for a receiver that has not had them.
    pub(crate) fn list_open(&self) -> impl Iterator<Item = AlarmChange> {
        self.open.iter().filter(|open| !open.is(AlarmKind::Stopped, WHOLE_AGENT)).filter_map(|open| {
            let NoticeTexts { event, severity, .. } = describe_notices(open.kind);
            Some(AlarmChange {
                kind: open.kind,
                subject: open.subject.clone(),
                event,
                severity,
                text: open.sentence.clone()?,
            })
        })
    }

    /// The kinds and subjects of the open alarms.
    pub(crate) fn identify_open(&self) -> impl Iterator<Item = (AlarmKind, &str)> {
        self.open.iter().map(|open| (open.kind, open.subject.as_str()))
    }

    /// Takes over the alarms of another agent: each begins again if it still applies, and otherwise ends. Only what this
    /// process has begun stays.
    pub(crate) fn inherit(&mut self, alarms: impl IntoIterator<Item = (AlarmKind, String)>) {
        self.open.retain(|open| open.is_new);
        for (kind, subject) in alarms {
            if !self.open.iter().any(|open| open.is(kind, &subject)) {
                self.open.push(OpenAlarm { kind, subject, sentence: None, is_new: false, absent_since_ms: None });
            }
        }
    }

    fn begin(&mut self, health: &Health, steady_ms: u64) -> Vec<AlarmChange> {
        let mut changes = Vec::new();
        let earlier = std::mem::take(&mut self.waiting);
        for (alarm, is_expected) in health.alarms.iter().zip(&health.are_expected) {
            let kind = alarm.kind;
            let key = (kind, alarm.subject.name().to_owned());
            let is_told = |open: &OpenAlarm| open.is(kind, &key.1) && open.sentence.is_some();
            if *is_expected || has_cause(kind, health) || self.open.iter().any(is_told) {
                continue;
            }
            let texts = describe_notices(kind);
            let since_ms = earlier.get(&key).copied().unwrap_or(steady_ms);
            if steady_ms.saturating_sub(since_ms) < texts.patience_ms {
                self.waiting.insert(key, since_ms);
                continue;
            }

            // new damage is always critical news; the remainder of known damage is not
            let is_remainder =
                kind == AlarmKind::HistoryDamaged && self.open.iter().any(|open| open.kind == AlarmKind::Damaged);
            let (event, severity) =
                if is_remainder { ("history-damaged", Severity::Warning) } else { (texts.event, texts.severity) };
            self.open.retain(|open| !open.is(kind, &key.1));
            self.open.push(OpenAlarm {
                kind,
                subject: key.1.clone(),
                sentence: Some(alarm.to_sentence()),
                is_new: true,
                absent_since_ms: None,
            });
            changes.push(AlarmChange { kind, subject: key.1, event, severity, text: health.describe(alarm) });
        }
        changes
    }
}

impl OpenAlarm {
    fn is(&self, kind: AlarmKind, subject: &str) -> bool {
        self.kind == kind && self.subject == subject
    }

    /// Whether the alarm is present, or another one hides whether it is.
    fn may_last(&self, health: &Health) -> bool {
        use AlarmKind::{ArchiveEmptied, ArchiveUnreachable, Stopped};
        let hides_all = |kind| matches!(kind, ArchiveEmptied | ArchiveUnreachable) && kind != self.kind;
        has_cause(self.kind, health)
            || health.alarms.iter().any(|alarm| {
                self.is(alarm.kind, alarm.subject.name())
                    || hides_all(alarm.kind)
                    || [self.kind, alarm.kind] == [Stopped; 2]
            })
    }

    fn end(&self, health: &Health) -> AlarmChange {
        let texts = describe_notices(self.kind);
        let others =
            health.alarms.first().map(|other| format!(" Another alarm is still active: {}", other.to_sentence()));
        let earlier = self.sentence.as_ref().map(|sentence| format!(" (The alarm was: {sentence})"));
        let text = format!("{}{}{}", texts.resolution, earlier.unwrap_or_default(), others.unwrap_or_default());
        AlarmChange {
            kind: self.kind,
            subject: self.subject.clone(),
            event: texts.end_event,
            severity: Severity::Info,
            text,
        }
    }
}

/// Whether another alarm brings this kind with it. The notice about that cause stands for both.
fn has_cause(kind: AlarmKind, health: &Health) -> bool {
    health.alarms.iter().any(|other| kind.follows_from(other.kind))
}
