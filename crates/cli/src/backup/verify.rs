//! `verify`: checks the integrity of the archive.

use std::path::PathBuf;

use eyrie_backup::capture::snapshot::MilvusBucket;
use eyrie_backup::config::Config;
use eyrie_backup::maintenance::verify::{self, CheckDepth, Options, Report};
use eyrie_backup::objects::rebuild;
use eyrie_backup::objects::repair::{self, Repaired};
use eyrie_backup::progress::Reporter;
use eyrie_backup::repository::catalog::{OpenOptions, Writer};
use eyrie_backup::{Error, ErrorKind};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::Recipients;
use eyrie_text::byte_size;
use serde_json::json;

use super::settings::{Settings, identities};
use super::{DONE, FAILED, Output, REFUSED, failed, invalid, refused};
use crate::output::out;
use crate::progress::{self, Progress};

/// Maximum number of findings that are listed individually.
const SHOWN: usize = 50;

#[derive(clap::Args)]
pub(super) struct Verify {
    #[command(flatten)]
    settings: Settings,
    /// Read and check all data
    #[arg(long, conflicts_with = "sample")]
    read_data: bool,
    /// Read all metadata and this percentage of the objects
    #[arg(long, value_name = "N%", value_parser = percent)]
    sample: Option<f64>,
    /// Random seed of the sample [default: the current time]
    #[arg(long, value_name = "N", requires = "sample")]
    seed: Option<u64>,
    /// Do not record the result in the archive
    #[arg(long)]
    no_record: bool,
    /// Repair the object index, and damaged objects that Milvus's bucket still has
    #[arg(long, conflicts_with = "no_record")]
    repair: bool,
    /// File with a private key, to repair the index of an encrypted archive; may be repeated
    #[arg(long, value_name = "FILE", requires = "repair")]
    identity: Vec<PathBuf>,
    /// Output format
    #[arg(short = 'w', long, alias = "write-out", value_enum, default_value = "text")]
    output: Output,
}

fn percent(text: &str) -> Result<f64, String> {
    let number: f64 = text.trim_end_matches('%').parse().map_err(|_| "expected a percentage such as 5%".to_owned())?;
    if (0.0..=100.0).contains(&number) { Ok(number) } else { Err("the percentage must be between 0% and 100%".into()) }
}

impl Verify {
    pub(super) async fn run(self) -> i32 {
        let (config, bucket) = match self.settings.archive() {
            Ok(opened) => opened,
            Err(why) => return refused(&why),
        };
        let seed = || self.seed.unwrap_or_else(|| eyrie_object_storage::time::TimeMs::now().0);
        let check_depth = match (self.read_data, self.sample) {
            (true, _) => CheckDepth::Data,
            (false, Some(percent)) => CheckDepth::Sample { percent, seed: seed() },
            (false, None) => CheckDepth::Structure,
        };
        let pin = config.pin(&bucket);
        let pinned = pin.read().unwrap_or_else(|error| {
            eprintln!("warning: {error}");
            None
        });
        let options = Options { check_depth, pin: pinned, ..Options::default() };
        let progress = Progress::status(self.output);
        let reporter = progress::backup::reporter(&progress);
        let verified = match self.repair {
            true => self.repaired(&config, &bucket, &options, &reporter).await,
            false => {
                let verified = verify::verify(&bucket, &options, &reporter).await;
                verified.map(|report| (report, None)).map_err(NoReport::from)
            }
        };
        progress.finish();
        let (report, repaired) = match verified {
            Ok(verified) => verified,
            Err(NoReport::Unchecked(error)) => return refused(&error),
            Err(NoReport::Damaged(error)) => return failed(&error),
        };
        let recorded = self.record(&config, &bucket, &report).await;
        match self.output {
            Output::Json => out(&format!("{}\n", machine(&report, &recorded, repaired.as_ref()))),
            Output::Text => {
                out(&repaired.as_ref().map(repair_text).unwrap_or_default());
                out(&text(&bucket, &report, &recorded));
            }
        }
        match (report.is_damaged(), report.is_well()) {
            (true, _) => FAILED,
            (false, true) => DONE,
            (false, false) => REFUSED,
        }
    }

    /// Repairs the object index, verifies the archive, repairs damaged objects, and verifies again if there were any.
    async fn repaired(
        &self,
        config: &Config,
        bucket: &Bucket,
        options: &Options,
        reporter: &Reporter,
    ) -> Result<(Report, Option<Repaired>), NoReport> {
        let identities = identities(&self.identity).map_err(NoReport::Unchecked)?;
        let seal_to = Recipients::parse(config.recipients.iter().map(String::as_str));
        let seal_to = seal_to.map_err(|error| NoReport::Unchecked(error.into()))?;
        let milvus = config.milvus.as_ref().map(MilvusBucket::open).transpose().map_err(NoReport::Unchecked)?;
        let from = milvus.as_ref().map(|milvus| &milvus.bucket);
        let opening = OpenOptions { pin: Some(config.pin(bucket)), ..OpenOptions::default() };
        let mut writer = Writer::join(bucket, &opening).await?;
        rebuild::read_or_rebuild(&mut writer, from, &identities, reporter).await.map_err(NoReport::Damaged)?;
        let report = verify::verify(bucket, options, reporter).await?;
        let damaged = report.damaged_objects();
        let (Some(milvus), false) = (&milvus, damaged.is_empty()) else {
            writer.keep_pin(false);
            return Ok((report, None));
        };
        if writer.catalog().sealed_to() != seal_to.texts() {
            let cause =
                "the archive is encrypted for other recipients than the configuration has, so no object was copied";
            let next = "set `recipients` to the same keys as in the configuration of the backup";
            return Err(NoReport::Unchecked(invalid(cause).advise(next)));
        }
        let repaired = repair::objects(&mut writer, &milvus.bucket, milvus.parallel, &seal_to, &damaged).await;
        let repaired = repaired.map_err(NoReport::Damaged)?;
        writer.keep_pin(false);
        let options = Options { pin: Some(writer.catalog().head()), ..options.clone() };
        Ok((verify::verify(bucket, &options, reporter).await?, Some(repaired)))
    }

    /// Records the result in the archive unless another writer is active. The error says why nothing was recorded.
    async fn record(&self, config: &Config, bucket: &Bucket, report: &Report) -> Result<(), String> {
        if self.no_record {
            return Err("nothing was to be recorded".into());
        }
        if report.verdicts.is_empty() {
            return Err("there is nothing to record".into());
        }
        let options = OpenOptions { pin: Some(config.pin(bucket)), ..OpenOptions::default() };
        let mut writer = Writer::join(bucket, &options).await.map_err(|error| match error.kind {
            // not a failure, and no reason to take over the archive
            ErrorKind::WriterActive => {
                error.advise("let the agent verify, or run this command again when that writer has ended").to_string()
            }
            _ => error.to_string(),
        })?;
        verify::record(&mut writer, report).await.map_err(|error| error.to_string())?;
        writer.keep_pin(false);
        Ok(())
    }
}

/// Why there is no report.
enum NoReport {
    /// Nothing could be checked, or there was nothing to do.
    Unchecked(Error),
    /// The archive is unusable.
    Damaged(Error),
}

impl From<Error> for NoReport {
    fn from(error: Error) -> Self {
        match error.kind {
            // An unreachable archive is not necessarily damaged.
            ErrorKind::Storage(_) | ErrorKind::WriterActive => Self::Unchecked(error),
            _ => Self::Damaged(error),
        }
    }
}

fn repair_text(repaired: &Repaired) -> String {
    let mut text = format!("{} damaged objects were copied again\n", repaired.copied);
    for gone in repaired.gone.iter().take(SHOWN) {
        text += &format!("  cannot be repaired: no longer in Milvus's bucket: {gone}\n");
    }
    for why in repaired.failed.iter().take(SHOWN) {
        text += &format!("  not copied: {why}\n");
    }
    text
}

fn machine(report: &Report, recorded: &Result<(), String>, repaired: Option<&Repaired>) -> serde_json::Value {
    let mut value = serde_json::to_value(report).unwrap_or_default();
    value["event"] = "verified".into();
    value["ok"] = report.is_well().into();
    value["recorded"] = recorded.is_ok().into();
    if let Err(why) = recorded {
        value["not_recorded"] = json!(why);
    }
    if let Some(Repaired { copied, gone, failed }) = repaired {
        value["repaired"] = json!({"copied": copied, "gone": gone, "failed": failed});
    }
    value
}

fn text(bucket: &Bucket, report: &Report, recorded: &Result<(), String>) -> String {
    let mut page = format!(
        "Archive {} in {bucket}: {} snapshot chains, {} objects, {} files checked, {} read, in {:.1} s\n",
        report.archive,
        report.chains,
        report.objects,
        report.files,
        byte_size(report.bytes),
        report.took_ms as f64 / 1000.0
    );
    for one in &report.catalog {
        page += &format!("  DAMAGE: {}\n          {}\n", one.what, one.means);
    }
    for one in report.damaged.iter().take(SHOWN) {
        page += &format!("  DAMAGE: {}: {}\n          {}\n", one.path, one.what, one.means());
    }
    let more = report.damaged_files.saturating_sub(report.damaged.len().min(SHOWN) as u64);
    if more > 0 {
        page += &format!("  … and {more} more files (--output json lists them)\n");
    }
    for one in &report.notes {
        page += &format!("  DAMAGE: {one}\n");
    }
    for one in report.unseen.iter().take(SHOWN) {
        page += &format!("  not checked: {one}\n");
    }
    page += match (report.is_damaged(), report.is_well()) {
        (true, _) => "The archive is damaged. Run `eyrie backup list` to see what can still be restored\n",
        (false, true) => "No damage found.\n",
        (false, false) => "No damage found, but some files could not be checked. Run the command again\n",
    };
    if let Err(why) = recorded {
        page += &format!("Result not recorded in the catalog: {why}\n");
    }
    page
}
