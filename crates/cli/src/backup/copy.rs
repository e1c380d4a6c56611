//! `copy`: brings replicas up to date, once.

use std::path::PathBuf;

use eyrie_archive::config::Config;
use eyrie_archive::wording::plural;
use eyrie_archive::{Archive, Error, ErrorKind, Result};
use eyrie_basics::UnixMillis;
use eyrie_capture::maintenance::replica::{Copier, CopyReport};
use eyrie_object_storage::bucket::{Bucket, BucketConfig, BucketUrl};
use eyrie_text::{byte_size, command};
use serde_json::json;

use super::settings::{Settings, other_bucket};
use super::{DONE, Exit, FAILED, OrExit, Output, conclude, invalid, protection};
use crate::progress::Progress;

/// Files that could not be copied and that the text names.
const SHOWN: usize = 20;

#[derive(clap::Args)]
#[command(after_help = "\
Common tasks:
  To another bucket:            eyrie backup copy --to s3://other-region/milvus
  To all configured replicas:   eyrie backup copy

The archive is only read, and no private key is needed. The replica is a valid archive at all times.

Exit code: 0 copied, 1 failed or the replica has damaged files (its earlier data is kept), 2 nothing was done.")]
pub(super) struct CopyArchive {
    #[command(flatten)]
    pub(super) settings: Settings,
    /// An empty bucket or folder, an earlier copy, or a name in the section `replicas` [default: all in that section]
    #[arg(long, value_name = "ADDRESS")]
    to: Option<String>,
    /// Storage settings of the bucket in --to (YAML)
    #[arg(long, value_name = "FILE", requires = "to")]
    to_config: Option<PathBuf>,
    /// Continue even if the replica's catalog is damaged
    #[arg(long)]
    accept_damage: bool,
    #[command(flatten)]
    output: Output,
}

impl CopyArchive {
    pub(super) async fn run(self) -> Exit {
        let config = self.settings.config().or_refuse(self.output)?;
        let mut codes = Vec::new();
        for target in self.targets(&config).or_refuse(self.output)? {
            codes.push(self.copy_to(&config, &target).await.unwrap_or_else(|stop| stop.print(self.settings.typed())));
        }
        Ok(if codes.iter().all(|code| *code == codes[0]) { codes[0] } else { FAILED })
    }

    /// At least one.
    fn targets(&self, config: &Config) -> Result<Vec<BucketConfig>> {
        match &self.to {
            Some(to) if self.to_config.is_none() && !config.replicas.is_empty() && !to.contains(['/', ':']) => {
                Ok(vec![config.replica(to)?.archive.clone()])
            }
            Some(to) => Ok(vec![other_bucket(to, self.to_config.as_deref())?]),
            None if config.replicas.is_empty() => {
                Err(invalid("no target was given: --to is missing, and the configuration has no `replicas`")
                    .advise("add --to ADDRESS"))
            }
            None => Ok(config.replicas.iter().map(|replica| replica.archive.clone()).collect()),
        }
    }

    async fn copy_to(&self, config: &Config, target: &BucketConfig) -> Exit {
        let origin = Archive::open_at(config, &config.archive).or_refuse(self.output)?;
        let replica = Bucket::open(target).or_refuse(self.output)?;

        let mut options = Archive::open_at(config, target).or_refuse(self.output)?.writer_options();
        options.accept_damage = self.accept_damage;
        let mut copier = Copier::new(origin, replica.clone(), options);

        let copied = copier.copy(&Progress::new("copy", self.output).scoped()).await;
        match copied {
            Err(error) if is_bucket_missing(&error, &replica).await => {
                Err(explain_missing_bucket(&target.url, &replica.server()).caused_by(error)).or_refuse(self.output)
            }
            Err(error) if matches!(error.kind, ErrorKind::ArchiveVanished | ErrorKind::CatalogDamaged) => {
                Err(error).or_refuse(self.output)
            }
            copied => conclude(self.output, copied.map(|report| self.print_result(&copier, &report))),
        }
    }

    fn print_result(&self, copier: &Copier, report: &CopyReport) -> i32 {
        let Some(catalog) = copier.catalog() else { return FAILED };
        let replica = copier.address();
        let verdict = catalog.protection();
        let damaged = catalog.damaged().count() as u64;
        let is_ok = damaged == 0 && report.unusable.is_empty();

        let event = json!({
            "event": "copied", "ok": is_ok, "replica": replica, "copied": report,
            "damaged_files": damaged, "protection": protection::machine(&verdict, UnixMillis::now()),
        });

        let files = plural(report.files, "file");
        let mut page = format!("Copied {files} ({}) to the replica in {replica}.\n", byte_size(report.bytes));
        if report.repaired > 0 {
            page += &format!("Repaired {} in the replica.\n", plural(report.repaired, "damaged file"));
        }
        page.extend(report.unusable.iter().take(SHOWN).map(|one| format!("  DAMAGE: {one}\n")));
        page.extend(
            verdict
                .newest
                .iter()
                .map(|newest| format!("The replica's newest revision, {}, {newest}.\n", newest.revision)),
        );
        page += &protection::details(&verdict, catalog, UnixMillis::now(), self.settings.typed());
        if damaged > 0 || report.unusable.len() > report.lost_holds.len() {
            page += &format!(
                "The replica needs files that are missing or damaged in the archive.\n  Next: run {}, then run this \
                 command again.\n  If the archive no longer has these files, the damage remains until the points in \
                 time that need them are removed from the replica, by its retention or by `forget`.\n",
                command!("verify --read-data --repair").on_named_archive().quote(self.settings.typed())
            );
        } else {
            page.extend(report.lost_holds.iter().map(|label| {
                format!(
                    "The point in time of the hold {label} expired before the hold reached this replica, and is not \
                     copied again.\n  Next: for a second copy of that point in time, copy to a new, empty replica.\n  \
                     If you no longer need the hold, run {}.\n",
                    command!("release {}", label).on_named_archive().quote(self.settings.typed())
                )
            }));
        }
        self.output.print(&event, &page);
        if is_ok { DONE } else { FAILED }
    }
}

/// The error may also be about the origin, so the replica is queried.
async fn is_bucket_missing(error: &Error, replica: &Bucket) -> bool {
    error.kind == ErrorKind::Storage(eyrie_object_storage::ErrorKind::Config)
        && replica.has_any("").await.is_err_and(|error| error.is_missing_bucket())
}

fn explain_missing_bucket(replica: &BucketUrl, server: &str) -> Error {
    let how = match replica {
        BucketUrl::S3 { bucket, .. } => {
            format!("`aws s3 mb s3://{bucket} --endpoint-url {server}` or the provider's console")
        }
        _ => "the provider's tools".to_owned(),
    };
    invalid(format!("the bucket of the replica {replica} does not exist at {server}")).advise(format!(
        "create the bucket with {how}, then run the same command again.\n  If the bucket is on another server, set \
         that server in --to-config FILE, or in the section `replicas` (docs/buckets.md)"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_bucket_comes_with_the_command_that_creates_it() {
        let replica = BucketUrl::parse("s3://other-region/milvus").unwrap();
        let next = explain_missing_bucket(&replica, "http://minio:9000").next_step(eyrie_text::ArchiveFlags::NONE);
        assert!(next.contains("`aws s3 mb s3://other-region --endpoint-url http://minio:9000`"), "{next}");
    }
}
