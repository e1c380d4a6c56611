//! `hashkv`: the hash that a member with this data returns, to compare with `etcdctl endpoint hashkv`.

use eyrie_ctl::cli::Parsed;
use eyrie_ctl::exit::{CommandResult, Failure};
use eyrie_ctl::{Format, NamedValue};
use eyrie_disk::snapshot::SnapshotFile;

pub(super) fn run(parsed: &Parsed) -> CommandResult {
    if parsed.args.len() != 1 {
        return Err(Failure::error(format!("accepts 1 arg(s), received {}", parsed.args.len())));
    }
    let format = Format::of(parsed)?;
    let revision = i64::try_from(parsed.uint("rev")).map_err(|_| Failure::error("--rev is too large"))?;
    let file = SnapshotFile::open_for_status(&parsed.arg_path(0)).map_err(Failure::error)?;
    file.check_content().map_err(Failure::error)?;
    let digest = file.hash_kv(revision).map_err(Failure::error)?;
    format.print(&[
        NamedValue::number("HASH", "Hash", "hash", digest.hash),
        NamedValue::number("HASH REVISION", "Hash revision", "hashRevision", digest.revision),
        NamedValue::number("COMPACT REVISION", "Compact revision", "compactRevision", digest.compact_revision),
    ])
}
