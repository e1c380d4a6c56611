//! Decides which notices to send: one when an alarm begins, and one when it ends.

use eyrie_catalog::assessment::Finding;
use serde::{Deserialize, Serialize};

use super::{Alarm, AlarmKind, Health};
use crate::notify::Severity;

/// An alarm has ended when it has been absent this long. A backup that fails soon after each restart is one alarm.
const END_AFTER_MS: u64 = 5000;

/// The alarms whose beginning was notified. Stored as JSON, so that a restart neither repeats nor omits a notice.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct NoticeTracker {
    open: Vec<OpenAlarm>,
}

#[derive(Debug, Serialize, Deserialize)]
struct OpenAlarm {
    kind: AlarmKind,
    subject: String,
    sentence: String,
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
    /// The changes since the last call. `config` is the configuration file for commands, quoted for a shell.
    pub(crate) fn update(&mut self, health: &Health, config: &str, steady_ms: u64) -> Vec<AlarmChange> {
        if !health.may_notify {
            return Vec::new();
        }
        let outage = health.alarms.iter().map(|alarm| alarm.kind).find(|kind| kind.is_outage());
        let mut changes = Vec::new();

        for alarm in &health.alarms {
            let Some(texts) = alarm.kind.notices() else { continue };
            if alarm.is_expected || is_masked(alarm.kind, outage) || self.open.iter().any(|open| open.is(alarm)) {
                continue;
            }
            let kind = alarm.kind;
            // new damage is always critical news; the remainder of known damage is not
            let is_remainder =
                kind == AlarmKind::HistoryDamaged && self.open.iter().any(|open| open.kind == AlarmKind::Damaged);
            let (event, severity) =
                if is_remainder { ("history-damaged", Severity::Warning) } else { (texts.event, texts.severity) };
            let subject = alarm.subject.to_string();
            let sentence = alarm.sentence.clone();
            self.open.push(OpenAlarm { kind, subject: subject.clone(), sentence, absent_since_ms: None });
            changes.push(AlarmChange { kind, subject, event, severity, text: alarm.text(config) });
        }

        self.open.retain_mut(|open| {
            if is_masked(open.kind, outage)
                || is_replaced(open.kind, health)
                || health.alarms.iter().any(|alarm| open.is(alarm))
            {
                open.absent_since_ms = None;
                return true;
            }
            if steady_ms.saturating_sub(*open.absent_since_ms.get_or_insert(steady_ms)) < END_AFTER_MS {
                return true;
            }
            changes.extend(open.end(health));
            false
        });
        changes
    }
}

impl OpenAlarm {
    fn is(&self, alarm: &Alarm) -> bool {
        self.kind == alarm.kind && self.subject == alarm.subject
    }

    fn end(&self, health: &Health) -> Option<AlarmChange> {
        let texts = self.kind.notices()?;
        let others = health.alarms.first().map(|other| format!(" Another alarm is still active: {}", other.sentence));
        let text = format!("{} (The alarm was: {}){}", texts.resolution, self.sentence, others.unwrap_or_default());
        Some(AlarmChange {
            kind: self.kind,
            subject: self.subject.clone(),
            event: texts.end_event,
            severity: Severity::Info,
            text,
        })
    }
}

/// Whether an alarm about the newest point in time is absent only because another one describes that point now.
fn is_replaced(kind: AlarmKind, health: &Health) -> bool {
    let is_incomplete =
        health.assessment.findings.iter().any(|finding| matches!(finding, Finding::NewestIncomplete(_)));
    let is_of_newest = matches!(kind, AlarmKind::ObjectsMissing | AlarmKind::NeverBackedUp | AlarmKind::Behind);
    let is_worse =
        kind == AlarmKind::HistoryDamaged && health.alarms.iter().any(|alarm| alarm.kind == AlarmKind::Damaged);
    is_worse || (is_of_newest && (is_incomplete || health.metadata_rpo_ms.is_none()))
}

/// Whether an outage causes this kind of alarm, or hides its end. It then neither begins nor ends.
fn is_masked(kind: AlarmKind, outage: Option<AlarmKind>) -> bool {
    use AlarmKind::{
        ArchiveEmptied, ArchiveUnreachable, Damaged, DrillFailed, ObjectsMissing, SourceEmptied, SourceLostData,
    };
    match outage {
        None => false,
        Some(outage) if outage == kind => false,
        Some(ArchiveEmptied | ArchiveUnreachable) => true,
        // these are known from the archive alone
        Some(_) => !matches!(
            kind,
            ArchiveEmptied
                | ArchiveUnreachable
                | Damaged
                | ObjectsMissing
                | DrillFailed
                | SourceEmptied
                | SourceLostData
        ),
    }
}
