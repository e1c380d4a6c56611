//! Keeps each notification until its receiver has taken it, also across restarts.
//!
//! One file has the open alarms and the queues, so an alarm counts as notified only together with its queued notice. After a
//! crash, a notice may arrive twice. Each receiver gets the notices about one matter in their order, and a broken one delays no other.

use crate::error::AgentError;
use eyrie_catalog::record::Notified;
use eyrie_object_storage::ids;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use eyrie_archive::config::Target;
use eyrie_archive::progress::Reporter;
use eyrie_archive::state_file;
use eyrie_catalog::assessment::{AlarmKind, Finding};
use eyrie_catalog::{Sha256, UnixMillis};
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use strum::VariantArray;
use tokio::sync::watch;

use super::{Notice, Severity, deliver, describe_receiver, find_address};
use crate::alarms::{AlarmChange, Health, NoticeTracker};
use crate::limits::{NOTICE_OVERDUE_MS, NOTICE_RETRY_MAX, NOTICES_WAITING_MAX};
use crate::status::Status;

/// The agent's notifications. Clones share them.
#[derive(Clone)]
pub(crate) struct Notifications(Arc<Shared>);

struct Shared {
    targets: Vec<Target>,
    path: PathBuf,
    archive: String,
    outbox: Mutex<Outbox>,
    /// Announces each change of the outbox.
    changed: watch::Sender<()>,
    status: Arc<Status>,
    reporter: Reporter,
}

#[derive(Default, Serialize, Deserialize)]
struct Outbox {
    #[serde(default)]
    id: String,
    #[serde(flatten)]
    tracker: NoticeTracker,
    /// In the order of `agent.notify`.
    #[serde(default)]
    queues: Vec<Queue>,
    /// Why the file does not have this state.
    #[serde(skip)]
    unsaved: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct Queue {
    /// The hash of the receiver's address or command.
    receiver: Sha256,
    pending: VecDeque<Notice>,
    /// Why the last attempt failed.
    #[serde(default)]
    failure: Option<String>,
}

impl Notifications {
    /// Takes over what an earlier agent has left in the file at `path`.
    pub(crate) fn open(
        targets: &[Target],
        path: PathBuf,
        archive: String,
        status: Arc<Status>,
        reporter: Reporter,
    ) -> Self {
        let mut outbox: Outbox = state_file::read(&path);
        if outbox.id.is_empty() {
            outbox.id = ids::random_hex(8);
        }
        outbox.assign(&targets.iter().map(identify).collect::<Vec<_>>(), &archive);
        let changed = watch::Sender::default();
        Self(Arc::new(Shared {
            targets: targets.to_vec(),
            path,
            archive,
            outbox: outbox.into(),
            changed,
            status,
            reporter,
        }))
    }

    /// Queues a notification that belongs to no alarm.
    pub(crate) fn send(&self, event: &'static str, severity: Severity, text: String) {
        self.send_of_job(event, severity, text, "");
    }

    /// Like `send`, for a result of a job.
    pub(crate) fn send_of_job(&self, event: &'static str, severity: Severity, text: String, job: &str) {
        let notice = Notice { subject: job.to_owned(), ..Notice::new(event, severity, text, self.0.archive.clone()) };
        self.enqueue(self.outbox(), vec![notice]);
    }

    /// Queues the last notification of this agent. The next agent sends its end.
    pub(crate) fn send_stop(&self, event: &'static str, severity: Severity, text: String) {
        let mut outbox = self.outbox();
        let notice = to_notice(&outbox.tracker.stop(event, severity, text), &self.0.archive);
        self.enqueue(outbox, vec![notice]);
    }

    /// Queues the beginnings and ends of alarms, and returns them.
    pub(crate) fn follow(&self, health: &Health, steady_ms: u64) -> Vec<AlarmChange> {
        let mut outbox = self.outbox();
        let changes = outbox.tracker.update(health, steady_ms);
        if !changes.is_empty() {
            self.enqueue(outbox, changes.iter().map(|change| to_notice(change, &self.0.archive)).collect());
        }
        changes
    }

    /// The alarms that are open, or whose end a receiver has not taken yet.
    pub(crate) fn list_notified(&self) -> Notified {
        let outbox = self.outbox();
        let pending = outbox.queues.iter().flat_map(|queue| &queue.pending);
        let pending = pending.filter_map(|notice| Some((notice.alarm?, notice.subject.as_str())));
        let all = outbox.tracker.identify_open().chain(pending).filter(|_| !outbox.queues.is_empty());
        let alarms = all.map(|(kind, subject)| (kind.name().into(), subject.into())).collect();
        Notified { outbox: outbox.id.clone(), alarms }
    }

    /// If the archive's last agent ran on another machine, its alarms take the place of the ones that are known here.
    pub(crate) fn inherit(&self, last: &Notified) {
        let mut outbox = self.outbox();
        if !last.outbox.is_empty() && last.outbox != outbox.id {
            let find_kind = |name: &str| AlarmKind::VARIANTS.iter().copied().find(|kind| kind.name() == name);
            outbox
                .tracker
                .inherit(last.alarms.iter().filter_map(|(name, subject)| Some((find_kind(name)?, subject.clone()))));
        }
        self.save(&mut outbox);
    }

    /// The receivers for which a notification has been waiting for long, or would be lost by a restart.
    pub(crate) fn find_undelivered(&self, now: UnixMillis) -> Vec<Finding> {
        let outbox = self.outbox();
        let overdue = outbox.queues.iter().zip(&self.0.targets).filter_map(|(queue, target)| {
            let cause = queue.explain_delay(now, outbox.unsaved.as_deref())?;
            Some(Finding::Undelivered { receiver: describe_receiver(target), cause })
        });
        overdue.collect()
    }

    /// Delivers to all receivers.
    pub(crate) async fn deliver(self) -> Infallible {
        join_all((0..self.0.targets.len()).map(|position| self.deliver_to(position))).await;
        std::future::pending().await
    }

    /// Returns when nothing is pending.
    pub(crate) async fn wait_until_delivered(&self) {
        let mut changes = self.0.changed.subscribe();
        while self.outbox().queues.iter().any(|queue| !queue.pending.is_empty()) && changes.changed().await.is_ok() {}
    }

    async fn deliver_to(&self, position: usize) -> Infallible {
        let Shared { targets, changed, status, reporter, .. } = &*self.0;
        let mut changes = changed.subscribe();
        let mut failures = 0;
        // A receiver may refuse one notice for good, which must not hold up those about other matters.
        let mut refused: Vec<Notice> = Vec::new();
        loop {
            let is_next = |notice: &&Notice| refused.iter().all(|earlier| !earlier.is_of_same_matter(notice));
            let next = self.outbox().queues[position].pending.iter().find(is_next).cloned();
            let Some(notice) = next else {
                if refused.is_empty() {
                    failures = 0;
                    let _ = changes.changed().await;
                } else {
                    refused.clear();
                    pause(failures, &mut changes).await;
                }
                continue;
            };

            let failure = deliver(&targets[position], &notice).await.err();
            self.finish_attempt(position, &notice, failure.as_ref());
            let Some(why) = failure else { continue };
            failures += 1;
            if failures == 1 {
                let receiver = describe_receiver(&targets[position]);
                reporter
                    .warn(format!("cannot deliver the notification {} to {receiver}; will retry: {why}", notice.event));
                status.metrics.notices_failed.inc();
            }
            match why {
                AgentError::Rejected(_) => refused.push(notice),
                _ => pause(failures, &mut changes).await,
            }
        }
    }

    fn finish_attempt(&self, position: usize, notice: &Notice, failure: Option<&AgentError>) {
        let mut outbox = self.outbox();
        let queue = &mut outbox.queues[position];
        if let Some(why) = failure {
            queue.failure = Some(why.to_string());
        } else if let Some(at) = queue.pending.iter().position(|pending| pending == notice) {
            queue.pending.remove(at);
            queue.failure.take_if(|_| at == 0);
            self.save(&mut outbox);
        }
    }

    fn enqueue(&self, mut outbox: MutexGuard<'_, Outbox>, notices: Vec<Notice>) {
        outbox.queues.iter_mut().for_each(|queue| queue.extend(notices.iter().cloned()));
        self.save(&mut outbox);
    }

    fn save(&self, outbox: &mut Outbox) {
        outbox.unsaved = state_file::write_durably(&self.0.path, outbox).err().map(|why| why.to_string());
        self.0.changed.send_replace(());
    }

    fn outbox(&self) -> MutexGuard<'_, Outbox> {
        self.0.outbox.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Outbox {
    /// Gives each receiver its queue. A new one learns of the open alarms, and gets what a removed one has missed: it is
    /// probably the same receiver under a corrected address.
    fn assign(&mut self, receivers: &[Sha256], archive: &str) {
        let (mut kept, removed): (Vec<_>, Vec<_>) =
            self.queues.drain(..).partition(|old| receivers.contains(&old.receiver));
        let missed = removed.into_iter().map(|old| old.pending).max_by_key(VecDeque::len).unwrap_or_default();
        let is_missed = |new: &Notice| missed.iter().any(|old| (old.alarm, &old.subject) == (new.alarm, &new.subject));
        let open = self.tracker.list_open().map(|change| to_notice(&change, archive));
        let pending: VecDeque<Notice> =
            open.filter(|notice| !is_missed(notice)).chain(missed.iter().cloned()).collect();

        for receiver in receivers {
            let own = kept.iter().position(|queue| queue.receiver == *receiver).map(|at| kept.remove(at));
            self.queues.push(own.unwrap_or_else(|| Queue {
                receiver: *receiver,
                pending: pending.clone(),
                failure: None,
            }));
        }
    }
}

impl Queue {
    fn explain_delay(&self, now: UnixMillis, unsaved: Option<&str>) -> Option<String> {
        let waited_ms = now.unsigned().saturating_sub(self.pending.front()?.at_ms);
        let failure = self.failure.as_ref()?;
        match unsaved {
            Some(why) => Some(format!("{failure}. A restart of the agent would lose them: {why}")),
            None => (waited_ms > NOTICE_OVERDUE_MS).then(|| failure.clone()),
        }
    }

    /// A full queue forgets the oldest notice that a later one about the same matter replaces, or else its oldest. The
    /// first one stays, since it may be on its way.
    fn extend(&mut self, notices: impl Iterator<Item = Notice>) {
        self.pending.extend(notices);
        while self.pending.len() > NOTICES_WAITING_MAX {
            let is_replaced =
                |at: &usize| self.pending.range(at + 1..).any(|new| new.is_of_same_matter(&self.pending[*at]));
            self.pending.remove((1..self.pending.len()).find(is_replaced).unwrap_or(1));
        }
    }
}

/// A further notice, such as the agent's last, is a reason to try at once.
async fn pause(failures: u64, changes: &mut watch::Receiver<()>) {
    changes.mark_unchanged();
    let _ = tokio::time::timeout(Duration::from_secs(failures).min(NOTICE_RETRY_MAX), changes.changed()).await;
}

fn identify(target: &Target) -> Sha256 {
    let address = find_address(target).ok().flatten();
    Sha256::of(address.map_or_else(|| target.command.join("\0"), String::from).as_bytes())
}

fn to_notice(change: &AlarmChange, archive: &str) -> Notice {
    let notice = Notice::new(change.event, change.severity, change.text.clone(), archive.to_owned());
    Notice { alarm: Some(change.kind), subject: change.subject.clone(), ..notice }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn notice(event: &'static str, alarm: AlarmKind) -> Notice {
        Notice { alarm: Some(alarm), ..Notice::new(event, Severity::Critical, String::new(), String::new()) }
    }

    #[test]
    fn a_corrected_receiver_gets_the_open_alarms_and_what_the_old_address_has_missed() {
        let [old, kept, new] = [b"a", b"b", b"c"].map(|name| Sha256::of(name));
        let open = r#"{"open": [{"kind": "behind", "subject": "", "sentence": ""},
                                {"kind": "damaged", "subject": "", "sentence": ""}]}"#;
        let mut outbox: Outbox = serde_json::from_str(open).unwrap();
        let missed = [notice("archive-damaged", AlarmKind::Damaged)].into();
        outbox.queues = [(old, missed), (kept, VecDeque::new())]
            .map(|(receiver, pending)| Queue { receiver, pending, failure: None })
            .into();

        outbox.assign(&[kept, new], "");

        let events = |at: usize| outbox.queues[at].pending.iter().map(|one| one.event.as_str()).collect::<Vec<_>>();
        assert_eq!([events(0), events(1)], [vec![], vec!["backup-behind", "archive-damaged"]]);
    }

    #[test]
    fn a_refused_notice_is_a_finding_once_it_is_overdue_or_only_in_memory() {
        let pending = [notice("archive-damaged", AlarmKind::Damaged)].into();
        let queue = Queue { receiver: Sha256::of(b""), pending, failure: Some("refused".into()) };
        let now = UnixMillis::now();
        let later = UnixMillis(now.0 + NOTICE_OVERDUE_MS.cast_signed() + 1);

        assert_eq!(queue.explain_delay(now, None), None);
        assert_eq!(queue.explain_delay(later, None).as_deref(), Some("refused"));
        assert!(queue.explain_delay(now, Some("disk full")).is_some_and(|cause| cause.contains("disk full")));
    }

    #[test]
    fn an_alarm_that_flaps_for_days_displaces_no_other() {
        let mut queue = Queue { receiver: Sha256::of(b""), pending: VecDeque::new(), failure: None };
        queue.extend([notice("first", AlarmKind::Behind), notice("archive-damaged", AlarmKind::Damaged)].into_iter());
        for _ in 0..NOTICES_WAITING_MAX {
            queue.extend(["backup-behind", "alarm-ended"].map(|event| notice(event, AlarmKind::Behind)).into_iter());
        }
        assert_eq!(queue.pending.len(), NOTICES_WAITING_MAX);
        assert_eq!(queue.pending[1].event, "archive-damaged");
    }
}
