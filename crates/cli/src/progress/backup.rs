//! Shows the events of a backup: status, completed snapshots, and warnings.

use std::sync::{Arc, Mutex, PoisonError};

use eyrie_agent::time_left::Backlog;
use eyrie_archive::progress::{Event, Reporter};
use eyrie_archive::wording::duration;
use eyrie_text::{byte_size, plural};
use serde_json::{Value, json};

use super::log::Level;
use super::{BYTES, Display, ITEMS, Progress};

/// Returns a reporter whose events are shown in `progress`.
pub(crate) fn reporter(progress: &Arc<Progress>) -> Reporter {
    super::throttling::show_in(progress);
    let progress = progress.clone();
    let state = Mutex::new(State::default());
    Reporter::new(move |event| {
        if let Some(event) = machine(&event) {
            progress.event(&event);
        }
        match event {
            Event::Progress(event) => progress.show(event),
            event => state.lock().unwrap_or_else(PoisonError::into_inner).show(&event, &progress),
        }
    })
}

/// The state of a backup, for its status line.
#[derive(Default)]
struct State {
    revision: i64,
    recoverable: i64,
    segments: u64,
    lag_ms: u64,
    objects: u64,
    bytes: u64,
    open: u64,
    backlog: Backlog,
    /// The estimated time for the open objects.
    left_ms: Option<u64>,
    /// Whether a log says that this run has reached the source.
    is_logged: bool,
}

impl State {
    fn show(&mut self, event: &Event, progress: &Progress) {
        match event {
            Event::FullTaken { revision, keys, stored_len, members } => {
                let compared = match members {
                    0 => "not compared with any member".into(),
                    1 => "hash matches the member".into(),
                    n => format!("hash matches {n} members"),
                };
                let keys = plural(*keys, "key");
                let size = byte_size(*stored_len);
                progress
                    .line(&format!("full snapshot taken at revision {revision}: {keys}, {size} stored, {compared}"));
            }
            Event::Failed { message, .. } => progress.print(Level::Warning, message),
            Event::FullReading { bytes, of } => {
                progress.partial_step(&transfer("reading the full snapshot", *bytes, *of), BYTES, *bytes, *of)
            }
            Event::FullStoring { bytes, of } => {
                progress.partial_step(&transfer("storing the full snapshot", *bytes, *of), BYTES, *bytes, *of)
            }
            Event::Verifying { files, of_files, bytes, of_bytes } => {
                let (form, done, total) =
                    if *of_bytes > 0 { (BYTES, *bytes, *of_bytes) } else { (ITEMS, *files, *of_files) };
                let bytes = byte_size(*bytes);
                let of_bytes = byte_size(*of_bytes);
                let message = format!("checked {files} of {of_files} files, {bytes} of {of_bytes} read");
                progress.partial_step(&message, form, done, total);
            }
            Event::Deleting { files, of_files } => {
                progress.partial_step(&format!("deleted {files} of {of_files} files"), ITEMS, *files, *of_files)
            }
            Event::Begun { revision } => (self.revision, self.is_logged) = (revision.0, false),
            Event::Progress(_) | Event::Received { .. } | Event::Behind { .. } | Event::Silent { .. } => {}
            Event::TailCut { last, lag_ms, .. } => {
                (self.revision, self.lag_ms) = (last.0, *lag_ms);
                self.segments += 1;
                self.show_status(progress);
            }
            Event::UpToDate { revision, .. } => {
                self.revision = revision.0;
                self.show_status(progress);
            }
            Event::Objects(count) => {
                (self.objects, self.bytes, self.open) = (count.objects, count.bytes, count.open);
                let now_ms = u64::try_from(progress.began.elapsed().as_millis()).unwrap_or(u64::MAX);
                // a bar has its own estimate
                let has_bar = matches!(progress.display, Display::Terminal(_));
                self.left_ms = self.backlog.update(count.open, now_ms).filter(|_| !has_bar);
                self.show_status(progress);
            }
            Event::Restored { message } => progress.line(message),
            Event::Protection(_) | Event::CheckingShards(_) => {}
            Event::Recoverable { revision } => {
                self.recoverable = revision.0;
                self.show_status(progress);
            }
        }
    }

    /// A log gets the status until the backup has caught up. From then on, it has only warnings and alarms.
    fn show_status(&mut self, progress: &Progress) {
        let has_caught_up = self.recoverable > 0 && self.recoverable >= self.revision;
        match progress.is_kept_log() {
            true if self.is_logged => {}
            true if has_caught_up => {
                self.is_logged = true;
                progress.line(&format!("the backup has caught up: {}", self.line()));
            }
            _ => progress.partial_step(&self.line(), ITEMS, self.objects, self.objects + self.open),
        }
    }

    /// The status line, without what is not known yet.
    fn line(&self) -> String {
        let Self { revision, recoverable, segments, lag_ms, objects, bytes, open, .. } = *self;
        let mut line = match (revision, recoverable) {
            (0, 0) => "inspecting the source".to_owned(),
            (0, to) => format!("recoverable up to revision {to}"),
            (at, 0) => format!("at revision {at}"),
            (at, to) => format!("at revision {at}, recoverable up to revision {to}"),
        };
        if segments > 0 {
            line += &format!(", {}, {:.1} s behind", plural(segments, "change-log segment"), lag_ms as f64 / 1000.0);
        }
        if objects + open > 0 {
            line += &format!(", {} copied ({}), {open} remaining", plural(objects, "object"), byte_size(bytes));
        }
        if let Some(left_ms) = self.left_ms {
            line += &format!(", about {} left", duration(left_ms));
        }
        line
    }
}

fn transfer(verb: &str, bytes: u64, of: u64) -> String {
    let share = bytes.saturating_mul(100).checked_div(of).unwrap_or(0);
    format!("{verb}: {} of {} ({share} %)", byte_size(bytes), byte_size(of))
}

/// The event as JSON; `None` if JSON output does not have it, or has it from [`Progress::show`].
fn machine(event: &Event) -> Option<Value> {
    Some(match event {
        Event::FullReading { bytes, of } => json!({"event": "full_reading", "bytes": bytes, "of": of}),
        Event::FullStoring { bytes, of } => json!({"event": "full_storing", "bytes": bytes, "of": of}),
        Event::FullTaken { revision, keys, stored_len, members } => json!({
            "event": "full_taken", "revision": revision.0, "keys": keys, "stored_bytes": stored_len, "members": members,
        }),
        Event::TailCut { first, last, events, lag_ms, stored_len, .. } => {
            json!({
                "event": "tail_cut", "first": first.0, "last": last.0, "events": events, "lag_ms": lag_ms,
                "stored_bytes": stored_len,
            })
        }
        Event::UpToDate { revision, at } => json!({"event": "up_to_date", "revision": revision.0, "at_ms": at.0}),
        Event::Objects(count) => json!({
            "event": "objects", "copied": count.objects, "bytes": count.bytes, "open": count.open, "holes": count.holes,
        }),
        Event::Verifying { files, of_files, bytes, of_bytes } => {
            json!({"event": "verifying", "files": files, "of_files": of_files, "bytes": bytes, "of_bytes": of_bytes})
        }
        Event::Deleting { files, of_files } => json!({"event": "deleting", "files": files, "of_files": of_files}),
        Event::Failed { what, message } => json!({"event": "failed", "what": what, "words": message}),
        Event::Recoverable { revision } => json!({"event": "recoverable", "revision": revision.0}),
        Event::Restored { message } => json!({"event": "source_restored", "words": message}),
        Event::Progress(_)
        | Event::Protection(_)
        | Event::CheckingShards(_)
        | Event::Received { .. }
        | Event::Begun { .. }
        | Event::Behind { .. }
        | Event::Silent { .. } => return None,
    })
}
