//! `verify`: checks the integrity of the archive.

use std::path::PathBuf;

use eyrie_agent::assessment::{Advisor, assess_without_age, describe};
use eyrie_archive::config::Config;
use eyrie_archive::progress::Reporter;
use eyrie_archive::wording::plural;
use eyrie_archive::{Archive, Error, ErrorKind, Result};
use eyrie_capture::maintenance::repair_from::{repair_from, repair_pack_contents};
use eyrie_capture::maintenance::verify::{self, CheckDepth, Report, shards};
use eyrie_capture::maintenance::{repair, requests};
use eyrie_capture::objects::repair::Repaired;
use eyrie_catalog::Shard;
use eyrie_catalog::assessment::{Answer, Assessment, Finding, Judge};
use eyrie_catalog::limits::SHARDS_MAX;
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::Recipients;
use eyrie_source::milvus_bucket::MilvusBucket;
use eyrie_text::{ArchiveFlags, Explain, byte_size, command, command_name};
use serde_json::json;

use super::settings::{Settings, identities, open_archive, other_bucket};
use super::{DONE, Exit, FAILED, OrExit, Output, REFUSED, Stop, failed, invalid, protection, refused};
use crate::output::out;
use crate::progress::{self, Progress};

/// Maximum number of findings that are listed individually.
const SHOWN: usize = 50;

#[derive(clap::Args)]
pub(super) struct Verify {
    #[command(flatten)]
    pub(super) settings: Settings,
    /// Read and check all data
    #[arg(long, conflicts_with = "sample")]
    read_data: bool,
    /// Read only shard I of N of the data, and store the result for --finish-shards
    #[arg(long, value_name = "I/N", requires = "read_data", conflicts_with_all = ["repair", "no_record", "record"])]
    shard: Option<Shard>,
    /// Check that all N shards are complete, and report and record their result
    #[arg(long, value_name = "N", requires = "read_data", conflicts_with_all = ["repair", "shard"])]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=i64::from(SHARDS_MAX)))]
    finish_shards: Option<u32>,
    /// Read all metadata and this percentage of the objects
    #[arg(long, value_name = "N%", value_parser = percent)]
    sample: Option<f64>,
    /// Random seed of the sample [default: the current time]
    #[arg(long, value_name = "N", requires = "sample")]
    seed: Option<u64>,
    /// Do not record the result in the archive
    #[arg(long)]
    no_record: bool,
    /// Record the result even if the archive is a replica, so that the replica's retention can delete files
    #[arg(long, conflicts_with = "no_record")]
    record: bool,
    /// Repair the object index, and damaged files that are still intact in a replica, the original archive or
    /// Milvus's bucket
    #[arg(long, conflicts_with = "no_record")]
    repair: bool,
    /// Repair from this copy of the archive [default: the archive and the replicas of the configuration]
    #[arg(long, value_name = "ADDRESS", requires = "repair")]
    from: Option<String>,
    /// Storage settings of the bucket in --from (YAML)
    #[arg(long, value_name = "FILE", requires = "from")]
    from_config: Option<PathBuf>,
    /// File with a private key, needed only to repair the index of an encrypted archive; may be repeated
    #[arg(long, value_name = "FILE")]
    identity: Vec<PathBuf>,
    #[command(flatten)]
    output: Output,
}

fn percent(text: &str) -> Result<f64, String> {
    let number: f64 = text.trim_end_matches('%').parse().map_err(|_| "expected a percentage such as 5%".to_owned())?;
    if (0.0..=100.0).contains(&number) { Ok(number) } else { Err("the percentage must be between 0% and 100%".into()) }
}

impl Verify {
    pub(super) async fn run(self) -> Exit {
        let (config, archive) = self.settings.archive().or_refuse(Output::Text)?;
        let seed = || self.seed.unwrap_or_else(|| eyrie_basics::UnixMillis::now().unsigned());
        let check_depth = match (self.read_data, self.sample) {
            (true, _) => CheckDepth::Data,
            (false, Some(percent)) => CheckDepth::Sample { percent, seed: seed() },
            (false, None) => CheckDepth::Structure,
        };
        let progress = Progress::status(self.output);
        let reporter = progress::backup::reporter(&progress);
        let job = Job { config: &config, archive: &archive, check_depth, reporter };
        if let Some(shard) = self.shard {
            let verified = shards::verify_shard(&archive, shard, &job.reporter).await;
            progress.finish();
            let (report, is_complete) = verified.map_err(end_with)?;
            return Ok(self.print_shard(&archive, shard, &report, is_complete));
        }

        let mut repairs = Repairs::default();
        let verified = match self.finish_shards {
            Some(count) => shards::finish(&archive, count, &job.reporter).await,
            None if self.repair => self.repair(&job, &mut repairs).await,
            None => job.verify().await,
        };
        progress.finish();
        let report = verified.map_err(end_with)?;
        Ok(self.record_and_print(&job, &report, &repairs).await)
    }

    async fn record_and_print(&self, job: &Job<'_>, report: &Report, repairs: &Repairs) -> i32 {
        let Job { config, archive, .. } = *job;
        let is_kept_unchanged = report.is_replica && !self.record && !self.repair;
        let is_earlier_state = config.archive.as_of.is_some();
        let recorded = if self.no_record || is_earlier_state {
            Err("nothing was to be recorded".into())
        } else if is_kept_unchanged {
            Err("a replica is changed only with --record".into())
        } else {
            job.record(report).await
        };
        // results that stay would count again in the next run, also if no shard has run
        if let Some(count) = self.finish_shards
            && (recorded.is_ok() || self.no_record || is_kept_unchanged)
        {
            shards::remove_results(archive, count).await;
        }

        let assessment = assess_without_age(config, &report.to_evidence());
        let answer = assessment.answer_for(Judge::Verify);
        // a running backup learns only of recorded damage
        let wants_advice = answer != Answer::Yes || !report.incomplete.is_empty();
        let reading = if recorded.is_ok() && wants_advice { job.archive.read_catalog().await.ok() } else { None };
        let advisor = self.settings.advisor(reading.as_ref().map(|reading| &reading.catalog));

        match self.output {
            Output::Json => {
                let mut value = machine(report, &recorded, repairs);
                value["ok"] = (answer == Answer::Yes).into();
                protection::add_assessment(&mut value, &assessment, Judge::Verify, advisor);
                out(&format!("{value}\n"));
            }
            Output::Text => {
                let has_copies = self.settings.other_copies(&config.archive).is_ok_and(|copies| !copies.is_empty());
                let repair = match self.finish_shards {
                    Some(_) => "run this command again with --repair in place of --finish-shards",
                    None if is_earlier_state => "run this command again with an earlier time in --as-of",
                    None => "run this command again with --repair",
                };
                let next = find_next_step(report, &assessment, (!self.repair).then_some(repair), has_copies, advisor);
                let (result, next) = describe_result(report, &assessment, next, advisor);
                out(&format!(
                    "{result}\n{}{}{}",
                    verdict(report),
                    repair_text(repairs, &archive.flags),
                    text(archive, report)
                ));
                next.iter().for_each(|next| out(&format!("Next: {next}.\n")));
                if self.repair && job.check_depth == CheckDepth::Structure {
                    out("Only names and lengths were checked. To find and repair wrong contents, add --read-data.\n");
                }
                if let Err(why) = &recorded
                    && !is_earlier_state
                {
                    out(&format!("Result not recorded in the catalog: {why}\n"));
                }
            }
        }
        answer.exit_code()
    }

    fn print_shard(&self, archive: &Archive, shard: Shard, report: &Report, is_complete: bool) -> i32 {
        let code = match (report.is_damaged(), is_complete) {
            (true, _) => FAILED,
            (false, true) => DONE,
            (false, false) => REFUSED,
        };

        if self.output == Output::Json {
            let mut value = serde_json::to_value(report).unwrap_or_default();
            value["event"] = "shard_verified".into();
            value["shard"] = shard.to_string().into();
            value["complete"] = is_complete.into();
            value["ok"] = (code == DONE).into();
            out(&format!("{value}\n"));
            return code;
        }
        let conclusion = if is_complete {
            let found = if report.is_damaged() { "found damage" } else { "found no damage in its files" };
            let finish = command!("verify --read-data --finish-shards {}", shard.count).quote(self.settings.typed());
            format!("Shard {shard} is complete, and {found}. Next: when all shards are complete, run {finish}.")
        } else if report.is_index_damaged() {
            format!(
                "Shard {shard} is not complete. Next: run {}, then run all shards again.",
                command!("verify --repair").quote(self.settings.typed())
            )
        } else {
            format!("Shard {shard} is not complete: some files could not be checked. Next: run this command again.")
        };
        out(&format!("{conclusion}\n{}", text(archive, report)));
        code
    }

    /// Repairs the object index, verifies the archive, repairs damaged objects, and verifies again if there were any.
    async fn repair(&self, job: &Job<'_>, repairs: &mut Repairs) -> Result<Report> {
        let with_keys = open_archive(job.config, &identities(&self.identity)?)?;
        let milvus = job.config.milvus.as_ref().map(MilvusBucket::open).transpose()?;
        let from = milvus.as_ref().map(|milvus| &milvus.bucket);
        repairs.has_first_record = job.repair_first_record().await?;
        let rebuilt = repair::index(&with_keys, from, &job.reporter).await;
        repairs.error = rebuilt.err().map(|error| error.explain(&job.archive.flags));

        let mut report = job.verify().await?;
        if report.has_damaged_key_files {
            eyrie_capture::maintenance::keys::repair(job.archive).await?;
            report = job.verify().await?;
        }
        self.repair_from_copies(job, &mut report, repairs).await?;
        repairs.packs = repair_pack_contents(job.archive, &report).await?;
        if repairs.packs > 0 {
            report = job.verify().await?;
        }
        let damaged = report.damaged_objects();
        if damaged.is_empty() || repairs.error.is_some() {
            return Ok(report);
        }
        let Some(milvus) = &milvus else {
            let cause = "damaged objects are copied again from Milvus's bucket, which is not configured";
            repairs.error =
                Some(invalid(cause).advise("pass --config with a file that has the section `milvus`").to_string());
            return Ok(report);
        };

        // the catalog then says which versions are damaged
        let repaired = match requests::record(job.archive, report.records()).await {
            Ok(()) => {
                let recipients = Recipients::parse(job.config.recipients.iter().map(String::as_str))?.texts();
                repair::objects(job.archive, &milvus.bucket, milvus.parallel, &damaged, &recipients).await
            }
            Err(error) => Err(error),
        };
        match repaired {
            Ok(repaired) => repairs.objects = Some(repaired),
            Err(error) => repairs.error = Some(error.explain(self.settings.typed())),
        }
        job.verify().await
    }

    /// Tries each other copy of the archive while there is damage. One that fails does not stop the others.
    async fn repair_from_copies(&self, job: &Job<'_>, report: &mut Report, repairs: &mut Repairs) -> Result<()> {
        let copies = match &self.from {
            Some(address) => vec![other_bucket(address, self.from_config.as_deref())?],
            None => self.settings.other_copies(&job.config.archive)?,
        };
        for copy in copies {
            let repaired = match Bucket::open(&copy) {
                Ok(other) => repair_from(job.archive, &other, report).await,
                Err(error) => Err(error.into()),
            };
            if !matches!(repaired, Ok(0)) {
                *report = job.verify().await?;
                repairs.copies.push((copy.url.to_string(), repaired));
            }
        }
        Ok(())
    }
}

/// A verification of one archive.
struct Job<'a> {
    config: &'a Config,
    archive: &'a Archive,
    check_depth: CheckDepth,
    reporter: Reporter,
}

/// What `--repair` did.
#[derive(Default)]
struct Repairs {
    objects: Option<Repaired>,
    /// Other copies of the archive, each with the number of files that were repaired from it.
    copies: Vec<(String, Result<u64>)>,
    /// Packs that got a new table of contents from the object index.
    packs: u64,
    /// Whether the first record was written again.
    has_first_record: bool,
    /// Why it stopped.
    error: Option<String>,
}

impl Job<'_> {
    /// Returns whether the record had to be written again.
    async fn repair_first_record(&self) -> Result<bool> {
        // a verification needs no recipients, so their files may be on another machine
        let parsed = Recipients::parse(self.config.recipients.iter().map(String::as_str));
        let recipients = parsed.as_ref().map(Recipients::texts).unwrap_or_default();
        if !repair::first_record(self.archive, recipients).await? {
            return Ok(false);
        }

        if let Err(error) = parsed
            && self.archive.read_catalog().await?.catalog.has_unknown_recipients()
        {
            self.reporter.warn(format!(
                "the repaired first record lists its recipients as unknown, because the configured recipients cannot \
                 be read: {}. The next backup records its own recipients",
                Error::from(error).what()
            ));
        }
        Ok(true)
    }

    async fn verify(&self) -> Result<Report> {
        verify::verify(self.archive, self.check_depth, &self.reporter).await
    }

    /// Records the result in the archive. The error says why nothing was recorded.
    async fn record(&self, report: &Report) -> Result<(), String> {
        if report.verdicts.is_empty() {
            return Err("no snapshot chain could be checked completely".into());
        }
        requests::record(self.archive, report.records()).await.map_err(|error| error.explain(&self.archive.flags))
    }
}

fn end_with(error: Error) -> Stop {
    match error.kind {
        // these say nothing about the archive: an unreachable one is not necessarily damaged
        ErrorKind::Storage(_) | ErrorKind::Config | ErrorKind::Request | ErrorKind::LocalFile => refused(error),
        _ => failed(error),
    }
}

fn repair_text(repairs: &Repairs, flags: &ArchiveFlags) -> String {
    let mut text = String::from(if repairs.has_first_record { "Rewrote the catalog's first record\n" } else { "" });
    for (address, repaired) in &repairs.copies {
        text += &match repaired {
            Ok(files) => format!("Repaired {} from {address}\n", plural(*files, "file")),
            Err(error) => format!("Not repaired from {address}: {}\n", error.explain(flags)),
        };
    }
    if repairs.packs > 0 {
        text += &format!("Rewrote the table of contents of {}\n", plural(repairs.packs, "pack"));
    }
    if let Some(repaired) = &repairs.objects {
        text += &format!("Copied {} again\n", plural(repaired.copied, "damaged object"));
        for gone in repaired.gone.iter().take(SHOWN) {
            text += &format!("  cannot be repaired: its content is no longer in Milvus's bucket: {gone}\n");
        }
        for why in repaired.failed.iter().take(SHOWN) {
            text += &format!("  not copied: {why}\n");
        }
    }
    if let Some(why) = &repairs.error {
        text += &format!("Not repaired: {why}\n");
    }
    text
}

fn machine(report: &Report, recorded: &Result<(), String>, repairs: &Repairs) -> serde_json::Value {
    let mut value = serde_json::to_value(report).unwrap_or_default();
    value["event"] = "verified".into();
    value["recorded"] = recorded.is_ok().into();
    if let Err(why) = recorded {
        value["not_recorded"] = json!(why);
    }
    if let Some(Repaired { copied, gone, failed }) = &repairs.objects {
        value["repaired"] = json!({"copied": copied, "gone": gone, "failed": failed});
    }
    if !repairs.copies.is_empty() {
        let describe = |(address, repaired): &(String, Result<u64>)| {
            let error = repaired.as_ref().err().map(ToString::to_string);
            json!({"archive": address, "files": repaired.as_ref().ok(), "error": error})
        };
        value["repaired_from"] = repairs.copies.iter().map(describe).collect();
    }
    if repairs.packs > 0 {
        value["repaired_packs"] = repairs.packs.into();
    }
    if let Some(why) = &repairs.error {
        value["not_repaired"] = json!(why);
    }
    value
}

fn text(archive: &Archive, report: &Report) -> String {
    let mut page = format!(
        "Archive {} in {archive}: {}, {}, {} checked, {} read, in {:.1} s\n",
        report.archive,
        plural(report.chains as u64, "snapshot chain"),
        plural(report.objects, "object"),
        plural(report.files, "file"),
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
        page += &format!("  … and {} (--output json lists all)\n", plural(more, "more file"));
    }
    for one in &report.notes {
        page += &format!("  DAMAGE: {one}\n");
    }
    for one in report.unseen.iter().take(SHOWN) {
        page += &format!("  not checked: {one}\n");
    }
    for one in report.incomplete.iter().take(SHOWN) {
        page += &format!("  INCOMPLETE: {one}\n");
    }
    page
}

fn verdict(report: &Report) -> String {
    let Some(newest) = &report.newest else { return "The current timeline has no full snapshot yet.\n".into() };
    let text =
        format!("The newest point in time, revision {} of timeline {}, {newest}.\n", newest.revision, newest.timeline);
    match &report.restorable {
        _ if newest.is_restorable() => text,
        Some(earlier) => format!("{text}The newest restorable revision is {}.\n", earlier.revision),
        None => format!("{text}This timeline has no restorable revision.\n"),
    }
}

/// The next step for a damaged or incomplete archive. `repair` says how to repair, unless that was just tried.
fn find_next_step(
    report: &Report,
    assessment: &Assessment,
    repair: Option<&str>,
    has_copies: bool,
    advisor: Advisor<'_>,
) -> String {
    let is_repairable = report.is_index_damaged()
        || !report.damaged_objects().is_empty()
        || !report.damaged_packs().is_empty()
        || report.has_damaged_key_files
        || report.lacks_first_record
        || (has_copies && report.damaged_files > 0);
    let list = command!("list").quote(advisor.flags);
    if is_repairable && let Some(repair) = repair {
        repair.into()
    } else if report.has_lost_records {
        let command = if report.is_replica {
            concat!("`", command_name!("copy --accept-damage"), "` on the original archive").into()
        } else {
            command!("take --accept-damage").on_named_archive().quote(advisor.flags)
        };
        format!(
            "a lost record cannot be repaired. Restore the record from a copy of the bucket, or continue without the \
             record: {command}. {list} shows what can be restored"
        )
    } else if !is_incomplete(assessment) {
        format!("run {list} to see what can be restored")
    } else if report.is_replica {
        format!("run `{}` on the original archive. {list} shows what can be restored", command_name!("copy"))
    } else {
        format!("archive the current state: {}. {list} shows what can be restored", advisor.archive_again())
    }
}

/// The first line, and the next step if one is needed.
fn describe_result(
    report: &Report,
    assessment: &Assessment,
    next: String,
    advisor: Advisor<'_>,
) -> (String, Option<String>) {
    const INTACT: &str = "The files that were checked are intact";
    if report.is_damaged() {
        ("The archive is damaged.".into(), Some(next))
    } else if is_incomplete(assessment) {
        (format!("{INTACT}, but the backup is incomplete."), Some(next))
    } else if !report.is_well() {
        ("Some files could not be checked; the others are intact.".into(), Some("run this command again".into()))
    } else if let Some(finding) = assessment.findings_for(Judge::Verify).next() {
        (format!("{INTACT}, but {}.", describe(finding)), Some(advisor.advise(finding)))
    } else if !report.incomplete.is_empty() {
        (format!("{INTACT}, but earlier revisions are incomplete."), Some(next))
    } else {
        ("No damage found.".into(), None)
    }
}

fn is_incomplete(assessment: &Assessment) -> bool {
    assessment.findings.iter().any(|finding| matches!(finding, Finding::NewestIncomplete(_) | Finding::NeverBackedUp))
}
