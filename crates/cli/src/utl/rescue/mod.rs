//! `rescue`: recovers what is left in damaged data directories into a new one, and says what may be missing.

mod bucket;
mod text;

use std::path::{Path, PathBuf};

use eyrie_ctl::Format;
use eyrie_ctl::cli::Parsed;
use eyrie_ctl::exit::{CommandResult, Failure};
use eyrie_disk::datadir::{DataDirFormat, Identity};
use eyrie_disk::rescue::{Outcome, Rescue, RescueReport, RescueRequest};
use eyrie_disk::snapshot::RestoreTarget;
use serde::Serialize;

use self::bucket::BucketCheck;
use super::cluster::Bootstrap;
use super::lock;
use crate::output::out;

pub(super) const HELP: &str = "\
Recovers what is left in damaged data directories of etcd or Eyrie into a new data directory.
The original directories are only read. Pass the directories of all members that you have: one member may have what
another has lost.

Exit codes:
  0  complete: no acknowledged write is missing
  1  failed: there is no new store
  2  unverified: nothing is known to be missing, but some keys have no checksum
  3  earlier: the exact state at a revision; later writes may be missing
  4  partial: writes are missing before others that were recovered
  5  complete, but files are missing in the bucket, or the bucket could not be checked";

/// The result, as it is printed.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Printed<'a> {
    #[serde(flatten)]
    report: &'a RescueReport,
    /// A dry run needs none.
    to: Option<&'a str>,
    /// Whether the new directory was created: not in a dry run.
    written: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    bucket: Option<BucketCheck>,
    next: Vec<String>,
}

pub(super) fn run(parsed: &Parsed) -> CommandResult {
    let request = read_request(parsed)?;
    let format = Format::of(parsed)?;
    if !matches!(format, Format::Simple | Format::Json) {
        return Err(Failure::args("rescue prints only the formats simple and json"));
    }
    let milvus = bucket::read_flags(parsed)?;
    let to = Some(parsed.text("to")).filter(|to| !to.is_empty());
    let written = !parsed.bool("dry-run");
    if written && to.is_none() {
        return Err(Failure::args("pass the new data directory with --to, or add --dry-run to see what is left"));
    }
    let name = parsed.text("name");
    let bootstrap = bootstrap(parsed, &name)?;
    let dir_format: DataDirFormat = parsed.text("data-dir-format").parse().map_err(Failure::args)?;

    let data_dir = to.as_deref().map(Path::new);
    let rescue = lock::wait(parsed, || Rescue::plan(&request, data_dir)).map_err(Failure::error)?;

    if written && rescue.report.may_have_lost_login && !parsed.bool("without-login") {
        return Err(Failure::error(
            "the users are lost, so the new store would serve everybody, although the old one may have required a \
             login. Nothing was written. Add --without-login. If you had users, let the new store listen only on \
             127.0.0.1 until you have added them again",
        ));
    }
    if written && let Some(data_dir) = data_dir {
        let target = RestoreTarget {
            data_dir,
            wal_dir: None,
            identity: Identity { cluster: bootstrap.cluster, member: bootstrap.me, name },
            members: bootstrap.members,
            bump_revision: 0,
        };
        rescue.write(target, dir_format).map_err(Failure::error)?;
    }

    let report = &rescue.report;
    let bucket = milvus.map(|section| BucketCheck::run(&section, &rescue));
    let is_bucket_in_doubt = bucket.as_ref().is_some_and(|check| !check.is_intact());
    let next = text::next_steps(report, is_bucket_in_doubt, dir_format, parsed);
    let printed = Printed { report, to: to.as_deref(), written, bucket, next };
    match format {
        Format::Json => out(&format!("{}\n", serde_json::to_string(&printed).map_err(Failure::error)?)),
        _ => out(&text::describe(&printed)),
    }
    match report.outcome {
        Outcome::Complete if is_bucket_in_doubt => Err(Failure::silent(5)),
        Outcome::Complete => Ok(()),
        Outcome::Unverified => Err(Failure::silent(2)),
        Outcome::Earlier => Err(Failure::silent(3)),
        Outcome::Partial => Err(Failure::silent(4)),
    }
}

fn read_request(parsed: &Parsed) -> Result<RescueRequest, Failure> {
    let dirs: Vec<PathBuf> = (0..parsed.args.len()).map(|index| parsed.arg_path(index)).collect();
    let wal_dir = parsed.changed("from-wal-dir").then(|| PathBuf::from(parsed.text("from-wal-dir")));
    if dirs.is_empty() {
        return Err(Failure::args("rescue requires a data directory: eyrie utl rescue DATA-DIR --to NEW"));
    }
    if wal_dir.is_some() && dirs.len() > 1 {
        return Err(Failure::args(
            "--from-wal-dir applies to a single data directory. For several, use copies that contain their logs: in \
             member/wal for etcd, in wal for Eyrie",
        ));
    }

    let exact_only = parsed.bool("exact-only");
    let uncommitted = parsed.bool("uncommitted");
    if exact_only && uncommitted {
        return Err(Failure::args("--uncommitted cannot be combined with --exact-only. Omit one of the two"));
    }
    Ok(RescueRequest { dirs, wal_dir, exact_only, uncommitted })
}

/// The members of the new cluster.
fn bootstrap(parsed: &Parsed, name: &str) -> Result<Bootstrap, Failure> {
    let advertised = parsed.text("initial-advertise-peer-urls");
    let mut cluster = parsed.text("initial-cluster");
    if cluster.is_empty() {
        cluster = eyrie_text::list(&advertised).iter().map(|url| format!("{name}={url}")).collect::<Vec<_>>().join(",");
    }
    Bootstrap::new(name, &cluster, &advertised, &parsed.text("initial-cluster-token")).map_err(Failure::error)
}
