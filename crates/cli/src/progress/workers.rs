//! Shows the lines of a command that runs workers, and their counts as progress.

use std::sync::{Arc, Mutex, PoisonError};

use eyrie_deployment::recover::ProgressLine;
use serde_json::json;

use super::{Output, Progress};
use crate::output::is_verbose;

/// The output of `recover` and `init` while their workers run.
pub(crate) struct WorkerOutput {
    verb: &'static str,
    output: Output,
    /// The progress of the present step, from its first counts on.
    progress: Mutex<Option<Arc<Progress>>>,
}

impl WorkerOutput {
    pub(crate) fn new(verb: &'static str, output: Output) -> Self {
        Self { verb, output, progress: Mutex::default() }
    }

    /// Details are indented below their step.
    pub(crate) fn show(&self, line: ProgressLine) {
        if matches!(line, ProgressLine::Step(_) | ProgressLine::JournalStep { .. }) {
            self.finish();
        }
        let mut progress = self.progress.lock().unwrap_or_else(PoisonError::into_inner);
        let line = &match line {
            ProgressLine::JournalStep { step, .. } if is_verbose() || self.output == Output::Json => step,
            ProgressLine::Step(text) | ProgressLine::JournalStep { phase: Some(text), .. } => text,
            ProgressLine::JournalStep { phase: None, .. } => return,
            ProgressLine::Detail(text) => format!("  {text}"),
            ProgressLine::Counts(counts) => {
                return progress.get_or_insert_with(|| Progress::new(self.verb, self.output)).set(counts);
            }
        };
        match (self.output, progress.as_ref()) {
            (Output::Json, _) => super::json(&json!({"event": "said", "words": line.trim()})),
            (Output::Text, Some(progress)) => progress.line(line),
            (Output::Text, None) => eprintln!("{line}"),
        }
    }

    /// Removes the bar.
    pub(crate) fn finish(&self) {
        let progress = self.progress.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(progress) = progress {
            progress.finish();
        }
    }
}

#[cfg(test)]
mod tests {
    use eyrie_deployment::recover::Counts;
    use eyrie_test_support::{assert_says, phrase};

    use super::*;

    #[test]
    fn the_counts_of_workers_are_the_progress_of_their_step() {
        let output = WorkerOutput::new("recover", Output::Text);
        let counts = Counts { objects: 3, objects_total: 10, bytes: 1 << 20, bytes_total: 4 << 20 };
        output.show(ProgressLine::Counts(Counts { objects: 1, bytes: 0, ..counts }));
        output.show(ProgressLine::Counts(counts));

        let line = output.progress.lock().unwrap().as_ref().unwrap().sentence();
        assert_says!(line, "work_is_counted", "recover", 3, 10, "1.00 MiB", "4.00 MiB");
        assert!(line.starts_with(&phrase!("work_is_counted", "recover", 3, 10, "1.00 MiB", "4.00 MiB")), "{line}");
        assert_says!(line, "time_is_left");
        assert!(line.ends_with(&phrase!("time_is_left")), "{line}");

        output.show(ProgressLine::Step("step 2 of 9".into()));
        assert!(output.progress.lock().unwrap().is_none());
    }
}
