//! `check`: the verdict on the newest point in time and its age, as an exit code for monitoring.

use eyrie_archive::{Completeness, Period, Protection, Reading, UnixMillis};
use eyrie_backup::config::Config;
use eyrie_backup::wording::duration;
use serde_json::json;

use super::settings::Settings;
use super::{DONE, FAILED, Output, REFUSED, print_error, protection};
use crate::output::out;

#[derive(clap::Args)]
pub(super) struct Check {
    #[command(flatten)]
    settings: Settings,
    /// Fail if the newest restorable point in time is older, such as 90s or 26h [default: agent.healthy-lag-secs]
    #[arg(long, value_name = "PERIOD")]
    max_age: Option<Period>,
    /// Also fail if a restore may lose older inserts or deletes; an idle Milvus proves them safe after 80s
    #[arg(long, value_name = "PERIOD")]
    max_row_age: Option<Period>,
    /// Output format
    #[arg(short = 'w', long, alias = "write-out", value_enum, default_value = "text")]
    output: Output,
}

impl Check {
    pub(super) async fn run(self) -> i32 {
        let (config, archive) = match self.settings.archive() {
            Ok(opened) => opened,
            Err(error) => return print_error(self.output, &error, REFUSED),
        };
        let reading = match archive.read_recent_catalog().await {
            Ok(reading) => reading,
            Err(error) => return print_error(self.output, &error, REFUSED),
        };

        let now = UnixMillis::now();
        let verdict = protection::read(&archive.bucket, &reading.catalog).await;
        let problems = self.find_problems(&config, &reading, &verdict, now);
        let mut text = protection::text(&verdict, now, &self.settings.advisor(Some(&reading.catalog)));
        let queue_loss = eyrie_backup::recovery::find_queue_loss(&reading.catalog);
        if let Some((until, cause)) = &queue_loss {
            text += &format!(
                "Warning: the message queue lost messages after {until}: {cause}.\n  Next: check that Milvus has the rows that \
                 were written around that time. A restore with --at {until} has all writes up to it, and no later ones.\n"
            );
        }
        match self.output {
            Output::Json => {
                let mut value = protection::machine(&verdict, now);
                value["ok"] = problems.is_empty().into();
                value["problems"] = json!(problems);
                if let Some((until, cause)) = queue_loss {
                    value["queue_loss"] = json!({"after_ms": until, "cause": cause});
                }
                out(&format!("{value}\n"));
            }
            Output::Text if problems.is_empty() => out(&format!("OK\n{text}")),
            Output::Text => out(&format!("FAILED: {}\n{text}", problems.join("; "))),
        }
        if problems.is_empty() { DONE } else { FAILED }
    }

    fn find_problems(&self, config: &Config, reading: &Reading, verdict: &Protection, now: UnixMillis) -> Vec<String> {
        let mut problems: Vec<String> = reading.damage.iter().map(ToString::to_string).collect();

        // a running backup is always copying the objects of its newest revisions; the age shows if it falls behind
        match verdict.newest.as_ref().map(|newest| newest.state) {
            Some(Completeness::Lost | Completeness::ObjectsMissing) => {
                problems.push("the newest revision cannot be restored completely".into());
            }
            Some(Completeness::MetadataOnly) if config.milvus.is_some() => {
                problems.push("Milvus's bucket is configured, but the archive has only metadata".into());
            }
            _ => {}
        }
        if verdict.row_log_problem().is_some() {
            problems.push("the newest writes in Milvus's message queue are not archived".into());
        }
        if verdict.loss.is_some() && config.retention.keep_before_loss {
            problems.push("the source has lost most of its data".into());
        }

        let max_age_ms = self.max_age.map_or(config.agent.healthy_lag_secs.saturating_mul(1000), Period::millis);
        match verdict.metadata_rpo_ms(now) {
            None => problems.push("no revision of the current timeline can be restored completely".into()),
            Some(age_ms) if age_ms > max_age_ms => problems.push(format!(
                "the newest restorable point in time is {} old, more than {} (--max-age)",
                duration(age_ms),
                duration(max_age_ms)
            )),
            Some(_) => {}
        }
        if let Some(limit) = self.max_row_age
            && verdict.unproven_age_ms(now).is_none_or(|age_ms| age_ms > limit.millis())
        {
            problems.push(format!("a restore may lose inserts or deletes that are older than {limit} (--max-row-age)"));
        }
        problems
    }
}
