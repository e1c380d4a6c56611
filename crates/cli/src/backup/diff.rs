//! `diff`: what differs between two points in time, or between one and the source.

use eyrie_archive::Result;
use eyrie_archive::findings::Warning;
use eyrie_archive::point_in_time::parse_until;
use eyrie_catalog::{PointInTime, TimelineId};
use eyrie_restore::history::Differences;
use eyrie_restore::render::{Finding, Renderer};
use eyrie_source::etcd::Source;
use eyrie_text::command;
use serde_json::json;

use super::settings::{Moment, Settings};
use super::{DONE, Output};
use crate::output::out;

#[derive(clap::Args)]
#[command(after_help = "\
Common tasks:
  What a restore would undo:  eyrie backup diff --at 10:42 --to latest
  What is not archived yet:   eyrie backup diff --at latest --to live

Exit code: 0 compared, with or without differences, 1 failed, 2 the command line is wrong.")]
pub(super) struct Diff {
    #[command(flatten)]
    pub(super) settings: Settings,
    #[command(flatten)]
    moment: Moment,
    /// Point in time to compare with, or `live` for the running store [default: latest; live for --at latest]
    #[arg(long, value_name = "POINT", value_parser = parse_side)]
    to: Option<Side>,
    /// Timeline of --to [default: the current timeline, or the timeline at that time]
    #[arg(long, value_name = "N")]
    to_timeline: Option<u32>,
    /// Compare the etcd keys with this prefix instead
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,
    #[command(flatten)]
    pub(super) output: Output,
}

#[derive(Clone, Copy)]
enum Side {
    Archived(PointInTime),
    Live,
}

impl Diff {
    pub(super) async fn run(self) -> Result<i32> {
        let (_, archive) = self.settings.archive_with(&self.moment.identity)?;
        let archive = archive.for_view();
        let catalog = archive.read_catalog().await?.catalog;
        let archived = async |at, timeline| -> Result<_> {
            let point = archive.choose_metadata(&catalog, at, timeline).await?;
            if let Some(outage) = point.outage {
                let warning = Warning::InOutage { timeline: point.timeline, outage };
                eprintln!("warning: {}", warning.describe(&Renderer::default()));
            }
            Ok((point.hold().await.keys().await?, Some(point.timeline)))
        };
        let old = archived(self.moment.at(), self.moment.timeline()).await?;
        let default =
            if self.moment.at() == PointInTime::Latest { Side::Live } else { Side::Archived(PointInTime::Latest) };
        let new = match self.to.unwrap_or(default) {
            Side::Archived(at) => archived(at, self.to_timeline.map(TimelineId)).await?,
            Side::Live => {
                let source = Source::connect(&self.settings.with_source()?.source()?).await?;
                (source.read_key_space().await?, None)
            }
        };
        let differences = match &self.prefix {
            Some(prefix) => Differences::of_keys(&old.0, &new.0, prefix.as_bytes()),
            None => Differences::between(&old.0, &new.0, self.settings.milvus_root()),
        };
        if self.prefix.is_none() && catalog.timelines().any(|line| !line.rows.is_empty()) {
            eprintln!(
                "warning: inserts and deletes that Milvus had not flushed are not compared; `{history}` shows \
                     them",
                history = command!("history --kind rows").on(self.settings.typed())
            );
        }
        if self.output == Output::Json {
            let mut all = json!(differences);
            for (name, (keys, timeline)) in [("from", old), ("to", new)] {
                all[name] = json!({"revision": keys.revision, "at_ms": keys.at_ms, "timeline": timeline, "live": timeline.is_none()});
            }
            out(&format!("{all}\n"));
            return Ok(DONE);
        }
        let [from, to] = [old, new].map(|(keys, timeline)| {
            let of = timeline.map_or("the live source".into(), |timeline| format!("timeline {timeline}"));
            format!("revision {} of {of} ({})", keys.revision, keys.at_ms.to_readable())
        });
        out(&format!("From {from}\nto   {to}:\n{differences}"));
        Ok(DONE)
    }
}

fn parse_side(text: &str) -> Result<Side, String> {
    match text.trim().eq_ignore_ascii_case("live") {
        true => Ok(Side::Live),
        false => parse_until(text).map(Side::Archived).map_err(|why| format!("{why}; or `live`")),
    }
}
