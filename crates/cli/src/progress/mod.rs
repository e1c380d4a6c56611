//! Progress of long-running commands: a bar or status line on a terminal, plain lines in a pipe, or JSON lines.
//!
//! Progress goes to standard error, except for JSON, which is the result itself and goes to standard output.

pub(crate) mod backup;
mod format;
pub(crate) mod log;
mod throttling;
pub(crate) mod workers;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use eyrie_agent::time_left::extrapolate;
use eyrie_basics::UnixMillis;
use eyrie_deployment::recover::Counts;
use eyrie_object_storage::progress::{Event, Reporter};
use eyrie_text::{byte_size, safe_text};
use indicatif::{HumanDuration, ProgressBar, ProgressDrawTarget, ProgressStyle};
use serde::Serialize;
use serde_json::json;

pub(crate) use self::format::Output;
use self::log::Level;

/// Interval between lines in a pipe.
const LINE_EVERY: Duration = Duration::from_secs(5);
/// Interval between the steps of long work in a daemon's log.
const LOG_STEP_EVERY: Duration = Duration::from_secs(60);
/// Interval between JSON lines.
const JSON_EVERY: Duration = Duration::from_secs(1);

/// The forms of the display on a terminal: a line, or a line with a bar below it.
const STATUS: &str = "{wide_msg}";
const BYTES: &str = "{wide_msg}\n{prefix}[{wide_bar}] {bytes} of {total_bytes}, {bytes_per_sec}, {eta} left";
const ITEMS: &str = "{wide_msg}\n{prefix}[{wide_bar}] {human_pos} of {human_len}, {per_sec:0}, {eta} left";

/// The progress of one command.
pub(crate) struct Progress {
    display: Display,
    verb: &'static str,
    began: Instant,
    work: Mutex<Counts>,
    /// When the present work began, and what was done by then. The time of a plan before it is not part of the rate.
    rate_start: Mutex<(Instant, Counts)>,
    /// Lines have exact [`Counts`], which the command that runs this worker adds up.
    is_worker: bool,
    /// When the next line is due in a pipe or as JSON.
    line_due: Mutex<Instant>,
    /// Lines have time and level, unless they go to a terminal.
    is_log: bool,
    /// The last step in a log, which does not repeat it.
    last_step: Mutex<String>,
}

/// A reporter for one step. Its bar is removed when it is dropped, also if the work has kept a clone.
pub(crate) struct ScopedReporter(Arc<Progress>, Reporter);

impl std::ops::Deref for ScopedReporter {
    type Target = Reporter;

    fn deref(&self) -> &Reporter {
        &self.1
    }
}

impl Drop for ScopedReporter {
    fn drop(&mut self) {
        self.0.finish();
    }
}

enum Display {
    Terminal(ProgressBar),
    Lines,
    Json,
}

/// The completed and the total work in JSON.
#[derive(Serialize)]
struct Line<'a> {
    event: &'static str,
    verb: &'a str,
    objects: u64,
    objects_total: u64,
    bytes: u64,
    bytes_total: u64,
    seconds: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    seconds_left: Option<u64>,
}

impl Progress {
    /// Shows the completed and the total work: JSON if requested, otherwise a bar on a terminal and lines in a pipe.
    pub(crate) fn new(verb: &'static str, output: Output) -> Arc<Self> {
        let first_line = if output == Output::Json { JSON_EVERY } else { LINE_EVERY };
        Arc::new(Self::start(verb, output, BYTES, Some(0), first_line))
    }

    /// Like `new`, for a worker of `recover` or `init`.
    pub(crate) fn of_worker() -> Arc<Self> {
        Arc::new(Self { is_worker: true, ..Self::start("", Output::Text, BYTES, Some(0), LINE_EVERY) })
    }

    /// Shows the current step only, for commands without a known total.
    pub(crate) fn status(output: Output) -> Arc<Self> {
        Arc::new(Self::start("", output, STATUS, None, Duration::ZERO))
    }

    /// Like `status`, but a pipe gets no line about quick steps.
    pub(crate) fn status_if_slow(output: Output) -> Arc<Self> {
        Arc::new(Self::start("", output, STATUS, None, LINE_EVERY))
    }

    /// Like `status_if_slow`, for a daemon: each line has time and level, unless it goes to a terminal.
    pub(crate) fn log(output: Output) -> Arc<Self> {
        Arc::new(Self { is_log: true, ..Self::start("", output, STATUS, None, Duration::ZERO) })
    }

    fn start(verb: &'static str, output: Output, template: &str, total: Option<u64>, first_line: Duration) -> Self {
        let display = match output {
            Output::Json => Display::Json,
            Output::Text => match bar(verb, template, total) {
                // a pipe, or a terminal that cannot redraw a line
                bar if bar.is_hidden() => Display::Lines,
                bar => Display::Terminal(bar),
            },
        };
        let began = Instant::now();
        Self {
            display,
            verb,
            began,
            work: Mutex::default(),
            rate_start: Mutex::new((began, Counts::default())),
            is_worker: false,
            line_due: Mutex::new(began + first_line),
            is_log: false,
            last_step: Mutex::default(),
        }
    }

    /// Returns a reporter whose events are shown here.
    pub(crate) fn reporter(self: &Arc<Self>) -> Reporter {
        throttling::show_in(self);
        let progress = self.clone();
        Reporter::new(move |event| progress.show(event))
    }

    /// A reporter for one statement: the bar is removed at the end of the statement.
    pub(crate) fn scoped(self: &Arc<Self>) -> ScopedReporter {
        ScopedReporter(self.clone(), self.reporter())
    }

    /// Shows an event.
    pub(crate) fn show(&self, event: Event) {
        match event {
            Event::Step(message) => self.step(&message),
            Event::Info(message) => self.message("said", Level::Info, &message),
            Event::Warning(message) => self.message("warned", Level::Warning, &message),
            Event::Found { objects, bytes } => {
                self.start_rate_if_idle();
                let mut work = self.lock_work();
                work.objects_total = work.objects_total.saturating_add(objects);
                work.bytes_total = work.bytes_total.saturating_add(bytes);
                if let Display::Terminal(bar) = &self.display {
                    bar.set_length(work.bytes_total);
                }
            }
            Event::Done { objects, bytes } => {
                let mut work = self.lock_work();
                work.objects = work.objects.saturating_add(objects);
                work.bytes = work.bytes.saturating_add(bytes);
                drop(work);
                self.update();
            }
        }
    }

    /// Shows work that other processes have counted.
    fn set(&self, counts: Counts) {
        let before = std::mem::replace(&mut *self.lock_work(), counts);

        // a worker has joined, or has gone on from its plan to its copies
        let is_other_work = (before.objects_total, before.bytes_total) != (counts.objects_total, counts.bytes_total);
        if is_other_work {
            *self.lock_start() = (Instant::now(), counts);
        }
        let Display::Terminal(bar) = &self.display else { return self.update() };
        let (template, done, total) = match counts.bytes_total {
            0 => (ITEMS, counts.objects, counts.objects_total),
            total => (BYTES, counts.bytes, total),
        };
        set_style(bar, template);
        bar.set_length(total);
        bar.set_position(done);
        bar.set_message(format!("{} of {} objects", counts.objects, counts.objects_total));
        if is_other_work {
            bar.reset_eta();
        }
    }

    fn start_rate_if_idle(&self) {
        let counts = self.read_counts();
        if counts.objects >= counts.objects_total && counts.bytes >= counts.bytes_total {
            *self.lock_start() = (Instant::now(), counts);
        }
    }

    fn lock_start(&self) -> MutexGuard<'_, (Instant, Counts)> {
        self.rate_start.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Shows the current step. Not part of JSON output.
    fn step(&self, message: &str) {
        let every = if self.is_log { LOG_STEP_EVERY } else { LINE_EVERY };
        match &self.display {
            Display::Terminal(bar) => bar.set_message(safe_text(message)),
            Display::Lines if self.is_due(every) && !self.is_repeated(message) => self.line(message),
            Display::Lines | Display::Json => {}
        }
    }

    /// Shows a step of a command that has no total of its own, on a terminal with a bar while the step is incomplete.
    fn partial_step(&self, message: &str, template: &str, done: u64, total: u64) {
        if let Display::Terminal(bar) = &self.display {
            set_style(bar, if done < total { template } else { STATUS });
            bar.set_length(total);
            bar.set_position(done);
        }
        self.step(message);
    }

    /// Prints a message as a JSON event or as text.
    fn message(&self, event: &str, level: Level, message: &str) {
        self.event(&json!({ "event": event, "words": message }));
        self.print(level, message);
    }

    /// Prints a line above the bar. Ignored with JSON output.
    pub(crate) fn line(&self, line: &str) {
        self.print(Level::Info, line);
    }

    /// Prints a line with a level.
    pub(crate) fn print(&self, level: Level, message: &str) {
        match &self.display {
            Display::Terminal(bar) => bar.suspend(|| eprintln!("{}", level.label(message))),
            Display::Lines if self.is_log => log::print(level, message),
            Display::Lines => eprintln!("{}", level.label(message)),
            Display::Json => {}
        }
    }

    /// Prints a JSON event. Ignored with other output.
    pub(crate) fn event(&self, event: &impl Serialize) {
        match self.display {
            Display::Json if self.is_log => {
                let mut event = serde_json::to_value(event).unwrap_or_default();
                log::stamp(&mut event, UnixMillis::now());
                json(&event);
            }
            Display::Json => json(event),
            Display::Terminal(_) | Display::Lines => {}
        }
    }

    /// Removes the bar.
    pub(crate) fn finish(&self) {
        if let Display::Terminal(bar) = &self.display {
            bar.finish_and_clear();
        }
    }

    /// Shows the completed work.
    fn update(&self) {
        match &self.display {
            Display::Terminal(bar) => {
                let counts = self.read_counts();
                bar.set_position(counts.bytes);
                bar.set_message(format!("{} of {} objects", counts.objects, counts.objects_total));
            }
            Display::Lines if self.is_due(LINE_EVERY) => {
                eprintln!("{}", if self.is_worker { self.read_counts().to_string() } else { self.sentence() });
            }
            Display::Json if self.is_due(JSON_EVERY) => json(&self.counts()),
            Display::Lines | Display::Json => {}
        }
    }

    /// Whether lines are kept, so that only changes of state belong there.
    fn is_kept_log(&self) -> bool {
        self.is_log && matches!(self.display, Display::Lines)
    }

    /// Whether a log has this step as its last one already.
    fn is_repeated(&self, step: &str) -> bool {
        self.is_log && self.last_step.lock().is_ok_and(|mut last| std::mem::replace(&mut *last, step.into()) == step)
    }

    /// Whether the next line is due.
    fn is_due(&self, every: Duration) -> bool {
        let (Ok(mut due), now) = (self.line_due.lock(), Instant::now()) else { return false };
        if now < *due {
            return false;
        }
        *due = now + every;
        true
    }

    fn read_counts(&self) -> Counts {
        *self.lock_work()
    }

    fn lock_work(&self) -> MutexGuard<'_, Counts> {
        self.work.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn counts(&self) -> Line<'_> {
        let Counts { objects, objects_total, bytes, bytes_total } = self.read_counts();
        let (since, before) = *self.lock_start();
        // without a known size, the number of objects decides
        let (before, done, total) = match bytes_total {
            0 => (before.objects, objects, objects_total),
            _ => (before.bytes, bytes, bytes_total),
        };
        let elapsed_ms = u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX);
        let left_ms =
            total.checked_sub(done).and_then(|left| extrapolate(elapsed_ms, done.saturating_sub(before), left));
        Line {
            event: "progress",
            verb: self.verb,
            objects,
            objects_total,
            bytes,
            bytes_total,
            seconds: self.began.elapsed().as_secs_f64(),
            seconds_left: left_ms.map(|ms| ms.div_ceil(1000)),
        }
    }

    fn sentence(&self) -> String {
        let line = self.counts();
        let (since, before) = *self.lock_start();
        let seconds = since.elapsed().as_secs_f64().max(0.001);
        let rate = byte_size((line.bytes.saturating_sub(before.bytes) as f64 / seconds) as u64);
        let left = line
            .seconds_left
            .map_or(String::new(), |secs| format!(", {} left", HumanDuration(Duration::from_secs(secs))));
        let total = if line.bytes_total > 0 { format!(" of {}", byte_size(line.bytes_total)) } else { String::new() };
        format!(
            "{}: {} of {} objects, {}{total}, {rate}/s{left}",
            line.verb,
            line.objects,
            line.objects_total,
            byte_size(line.bytes)
        )
    }
}

fn bar(verb: &'static str, template: &str, total: Option<u64>) -> ProgressBar {
    let bar = ProgressBar::with_draw_target(total, ProgressDrawTarget::stderr());
    set_style(&bar, template);
    bar.set_prefix(format!("{verb} ").trim_start().to_owned());
    bar
}

fn set_style(bar: &ProgressBar, template: &str) {
    if let Ok(style) = ProgressStyle::with_template(template) {
        bar.set_style(style.progress_chars("=> "));
    }
}

/// Prints one line of JSON to standard output; ignores a closed pipe.
pub(crate) fn json(value: &impl Serialize) {
    if let Ok(line) = serde_json::to_string(value) {
        crate::output::line(&line);
    }
}

#[cfg(test)]
mod tests {
    use eyrie_test_support::{assert_says, phrase};

    use super::*;

    #[test]
    fn a_line_has_objects_bytes_rate_and_time_left() {
        let progress =
            Progress { display: Display::Lines, ..Progress::start("mirror", Output::Json, BYTES, None, LINE_EVERY) };
        progress.show(Event::Found { objects: 4, bytes: 1 << 20 });
        progress.show(Event::Found { objects: 6, bytes: 3 << 20 });
        progress.show(Event::Done { objects: 3, bytes: 1 << 20 });
        progress.lock_start().0 = Instant::now().checked_sub(Duration::from_secs(2)).unwrap();
        let line = progress.sentence();
        assert_says!(line, "work_is_counted", "mirror", 3, 10, "1.00 MiB", "4.00 MiB");
        assert!(line.starts_with(&phrase!("work_is_counted", "mirror", 3, 10, "1.00 MiB", "4.00 MiB")), "{line}");
        assert_says!(line, "seconds_are_left");
        assert!(line.ends_with(&phrase!("seconds_are_left")), "{line}");
    }

    #[test]
    fn earlier_work_is_not_part_of_the_rate() {
        let progress = Progress::start("restore", Output::Json, BYTES, None, Duration::from_secs(3600));
        progress.show(Event::Found { objects: 0, bytes: 1000 });
        progress.show(Event::Done { objects: 0, bytes: 1000 });
        progress.show(Event::Found { objects: 2, bytes: 10 });
        assert_eq!(progress.counts().seconds_left, None);
        progress.show(Event::Done { objects: 1, bytes: 5 });
        assert!(progress.counts().seconds_left.is_some());
    }
}
