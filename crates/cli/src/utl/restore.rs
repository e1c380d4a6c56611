//! `snapshot restore`: creates the data directory of one member of a new cluster from a snapshot file, or one directory
//! for each member.

use std::path::{Path, PathBuf};

use eyrie_ctl::cli::Parsed;
use eyrie_ctl::exit::{CommandResult, Failure};
use eyrie_disk::datadir::{DataDir, DataDirFormat, Identity, Kind};
use eyrie_disk::etcd;
use eyrie_disk::snapshot::{RestoreTarget, Restored, SnapshotFile, restore_unverified};
use serde_json::json;

use super::cluster::{Bootstrap, parse_cluster};
use super::progress::{file_len, while_writing};
use super::zap;

const PLACE: &str = "utl/restore.rs";

/// Restored users and roles are enforced, so the operator needs a valid password.
pub(super) const AUTH_WARNING: &str = "authentication is enabled in this data: its users and roles are kept, and the \
                                       server will require authentication";

pub(super) fn run(parsed: &Parsed) -> CommandResult {
    if parsed.args.len() != 1 {
        return Err(Failure::args("snapshot restore requires exactly one argument"));
    }
    if (parsed.uint("bump-revision") > 0) != parsed.bool("mark-compacted") {
        return Err(Failure::args("--mark-compacted required if --revision-bump > 0"));
    }
    if parsed.bool("all-members") {
        return all_members(parsed);
    }
    let name = parsed.text("name");
    let data_dir = Some(parsed.text("data-dir")).filter(|dir| !dir.is_empty());
    let data_dir = data_dir.unwrap_or_else(|| format!("{name}.etcd"));
    let advertised = parsed.text("initial-advertise-peer-urls");
    one_member(parsed, &name, &advertised, &data_dir, &parsed.text("wal-dir"))
}

/// Creates a directory in `--data-dir` for each member of `--initial-cluster`.
fn all_members(parsed: &Parsed) -> CommandResult {
    for flag in ["name", "initial-advertise-peer-urls", "wal-dir"] {
        if parsed.changed(flag) {
            return Err(Failure::error(format!(
                "--{flag} applies to a single member and cannot be combined with --all-members. Omit one of the two"
            )));
        }
    }
    let members = parse_cluster(&parsed.text("initial-cluster")).map_err(Failure::error)?;
    let place = |name: &str| Path::new(&parsed.text("data-dir")).join(name).display().to_string();
    for name in members.keys() {
        if name.is_empty() || name.contains('/') || name == "." || name == ".." {
            return Err(Failure::error(format!(
                "{name:?} cannot be used as a directory name: restore this member separately, without --all-members"
            )));
        }
        // Check all directories before writing any, to avoid a partial cluster.
        target_dirs(&place(name), "")?;
    }
    for (name, urls) in &members {
        one_member(parsed, name, &urls.join(","), &place(name), "")?;
    }
    Ok(())
}

fn one_member(parsed: &Parsed, name: &str, advertised: &str, data_dir: &str, wal_dir: &str) -> CommandResult {
    let file = &parsed.arg_path(0);
    let bootstrap =
        Bootstrap::new(name, &parsed.text("initial-cluster"), advertised, &parsed.text("initial-cluster-token"))
            .map_err(Failure::error)?;
    let format: DataDirFormat = parsed.text("data-dir-format").parse().map_err(Failure::error)?;
    let wal_dir = target_dirs(data_dir, wal_dir)?;
    let default_wal_dir = Path::new(data_dir).join(if format == DataDirFormat::Etcd { "member/wal" } else { "wal" });
    let fields = [
        ("path", json!(file.display().to_string())),
        ("wal-dir", json!(wal_dir.clone().unwrap_or(default_wal_dir).display().to_string())),
        ("data-dir", json!(data_dir)),
    ];
    zap::line("info", PLACE, "restoring snapshot", &fields);

    let cluster = bootstrap.cluster;
    let member = bootstrap.me;
    let added: Vec<_> = bootstrap.members.iter().map(|m| (m.id, m.peer_urls.clone())).collect();
    let target = RestoreTarget {
        data_dir: Path::new(data_dir),
        wal_dir: wal_dir.as_deref(),
        identity: Identity { cluster, member, name: name.to_owned() },
        members: bootstrap.members,
        bump_revision: parsed.uint("bump-revision"),
    };
    let restored = write(file, parsed.bool("skip-hash-check"), format, target).map_err(Failure::error)?;
    // Logged only now, because the file is verified while the tables are built.
    zap::line("info", PLACE, "Trimming membership information from the backend...", &[]);
    for (id, peer_urls) in added {
        zap::line(
            "info",
            PLACE,
            "added member",
            &[
                ("cluster-id", json!(format!("{:x}", cluster.0))),
                ("local-member-id", json!("0")),
                ("added-peer-id", json!(format!("{:x}", id.0))),
                ("added-peer-peer-urls", json!(peer_urls)),
            ],
        );
    }
    if restored.auth_enabled {
        zap::line("warn", PLACE, AUTH_WARNING, &[]);
    }
    let mut fields = fields.to_vec();
    fields.extend([("records", json!(restored.records)), ("revision", json!(restored.revision))]);
    zap::line("info", PLACE, "restored snapshot", &fields);
    Ok(())
}

fn write(
    file: &Path,
    skip_hash_check: bool,
    format: DataDirFormat,
    target: RestoreTarget<'_>,
) -> Result<Restored, eyrie_disk::Error> {
    match format {
        DataDirFormat::Eyrie => {
            let snapshot = SnapshotFile::open_unverified(file, skip_hash_check)?;
            while_writing(file_len(file), || restore_unverified(snapshot, target))
        }
        DataDirFormat::Etcd => {
            let snapshot = SnapshotFile::open_for_restore(file, skip_hash_check)?;
            while_writing(file_len(file), || etcd::restore(&snapshot, target))
        }
    }
}

/// Rejects directories that are not empty, with etcdutl's message.
fn target_dirs(data_dir: &str, wal_dir: &str) -> Result<Option<PathBuf>, Failure> {
    let unfinished = match DataDir::inspect(Path::new(data_dir)) {
        Ok(Kind::Absent | Kind::Empty) => false,
        Ok(Kind::Unfinished | Kind::UnfinishedRestore) => true,
        _ => return Err(Failure::error(format!("data-dir {data_dir:?} not empty or could not be read"))),
    };
    if wal_dir.is_empty() {
        return Ok(None);
    }
    // files of an unfinished restore are deleted when the data directory is created again
    if Path::new(wal_dir).exists() && !unfinished {
        return Err(Failure::error(format!("wal-dir {wal_dir:?} exists")));
    }
    Ok(Some(PathBuf::from(wal_dir)))
}
