//! The commands of `etcdutl`: names, flags, help texts and functions.

use eyrie_ctl::cli::{self, Flag, Layout, Parsed, Program};
use eyrie_ctl::exit::CommandResult;

use super::{backup, defrag, hashkv, migrate, rescue, restore, save, snapshot};

/// The function that runs a command.
type Run = fn(&Parsed) -> CommandResult;
type Command = cli::Command<Run>;

/// The program.
pub(super) static ETCDUTL: Program<Run> = Program { root: &ROOT, layout: Layout::Cobra };

static ROOT: Command = Command {
    persistent: &[TIMEOUT, WRITE_OUT],
    children: &COMMANDS,
    ..Command::new("etcdutl", "", "An administrative command line tool for etcd3.")
};

const TIMEOUT: Flag =
    Flag::duration("timeout", "10s", "time to wait for a data directory that is in use (0s waits forever)");
const WRITE_OUT: Flag =
    Flag::text("write-out", "simple", "set the output format (fields, json, protobuf, simple, table)").short('w');

static COMMANDS: [Command; 9] = [
    Command {
        flags: &BACKUP,
        run: Some(backup),
        ..Command::new("backup", "", "[legacy] offline backup of etcd directory")
    },
    Command {
        run: Some(|parsed| ETCDUTL.print_completion(parsed)),
        ..Command::new("completion", "<bash|zsh|fish|powershell>", "Prints a completion script for a shell")
    },
    Command {
        flags: &[Flag::path("data-dir", "Required. Defragments a data directory not in use by etcd.").required()],
        run: Some(defrag::run),
        ..Command::new("defrag", "", "Defragments the storage of the etcd")
    },
    Command {
        flags: &[Flag::uint("rev", "maximum revision to hash (default: latest revision)")],
        run: Some(hashkv::run),
        ..Command::new("hashkv", "<filename>", "Prints the KV history hash of a given file")
    },
    Command::new("help", "[command]", "Help about any command"),
    Command {
        flags: &MIGRATE,
        run: Some(migrate::run),
        ..Command::new(
            "migrate",
            "",
            "Adopts the data directory of a stopped etcd, or converts it for another release of etcd",
        )
    },
    Command {
        flags: &RESCUE,
        run: Some(rescue::run),
        long: rescue::HELP,
        ..Command::new(
            "rescue",
            "<data dir>... --to {output dir} [options]",
            "Recovers what is left in damaged data directories into a new directory",
        )
    },
    Command { children: &SNAPSHOT, ..Command::new("snapshot", "", "Manages etcd node snapshots") },
    Command { run: Some(|_| ETCDUTL.print_version()), ..Command::new("version", "", "Prints the version of etcdutl") },
];

static BACKUP: [Flag; 5] = [
    Flag::path("backup-dir", "Path to the backup dir").required(),
    Flag::path("backup-wal-dir", "Path to the backup wal dir"),
    Flag::path("data-dir", "Path to the etcd data dir").required(),
    Flag::path("wal-dir", "Path to the etcd wal dir"),
    Flag::yes("with-v3", "Backup v3 backend data"),
];

static MIGRATE: [Flag; 7] = [
    Flag::path(
        "data-dir",
        "Path to the new data directory; with --target-version, the data directory of the stopped etcd",
    )
    .required(),
    Flag::bool(
        "force",
        "Set --target-version even if the checks for that version fail. Not recommended: that etcd may not start",
    ),
    Flag::text("from", "", "Data directory of a stopped etcd to adopt; it is left untouched"),
    Flag::path("from-wal-dir", "WAL directory of the stopped etcd (use --from if none given)"),
    Flag::text("name", "", "Human-readable name for this member (the old one if none given)"),
    Flag::text(
        "target-version",
        "",
        "Instead of adopting, convert a stopped etcd's data directory for this etcd release: X.Y, at least 3.5",
    ),
    Flag::path("wal-dir", "Path to the new WAL directory (use --data-dir if none given)"),
];

static RESCUE: [Flag; 13] = [
    Flag::text(
        "bucket",
        "",
        "Address of Milvus's bucket: check that it has the files that the recovered keys reference",
    ),
    Flag::text("bucket-root", "files", "Milvus's minio.rootPath in that bucket"),
    Flag::text(
        "data-dir-format",
        "eyrie",
        "Which server the new directory is for: eyrie, or etcd (also the one inside Milvus)",
    ),
    Flag::bool("dry-run", "Report what can be recovered, and write nothing"),
    Flag::bool("exact-only", "Recover only a state that the store really had: omit writes that follow a lost write"),
    Flag::bool("without-login", "Write the new store although its users are lost, so that it asks for no login"),
    Flag::path("from-wal-dir", "WAL directory of the damaged member, if it is outside its data directory"),
    Flag::text("initial-advertise-peer-urls", "http://localhost:2380", "Peer URLs of the new member"),
    Flag::text("initial-cluster", "", "All members of the new cluster (only this one if none given)"),
    Flag::text("initial-cluster-token", "etcd-cluster", "Token of the new cluster"),
    Flag::text("name", "default", "Human-readable name for the new member"),
    Flag::path("to", "Path to the new data directory; required, except with --dry-run"),
    Flag::bool("uncommitted", "Also apply the last log entries, which the cluster may have discarded"),
];

static SNAPSHOT: [Command; 3] = [
    Command {
        flags: &RESTORE,
        run: Some(restore::run),
        ..Command::new(
            "restore",
            "<filename> --data-dir {output dir} [options]",
            "Restores an etcd member snapshot to an etcd directory",
        )
    },
    Command {
        run: Some(save),
        hidden: true,
        deprecated: Some("Use `etcdctl snapshot save` to download snapshot"),
        ..Command::new("save", "<filename>", "Stores an etcd node backend snapshot to a given file")
    },
    Command {
        run: Some(snapshot::status),
        ..Command::new("status", "<filename>", "Gets backend snapshot status of a given file")
    },
];

static RESTORE: [Flag; 12] = [
    Flag::bool(
        "all-members",
        "Restore all members in --initial-cluster at once, each into the subdirectory NAME of --data-dir",
    ),
    Flag::uint("bump-revision", "How much to increase the latest revision after restore"),
    Flag::path("data-dir", "Path to the output data directory"),
    Flag::text("data-dir-format", "eyrie", "Which server the data directory is for: eyrie or etcd"),
    Flag::text(
        "initial-advertise-peer-urls",
        "http://localhost:2380",
        "List of this member's peer URLs to advertise to the rest of the cluster",
    ),
    Flag::text(
        "initial-cluster",
        "default=http://localhost:2380",
        "Initial cluster configuration for restore bootstrap",
    ),
    Flag::text(
        "initial-cluster-token",
        "etcd-cluster",
        "Initial cluster token for the etcd cluster during restore bootstrap",
    ),
    Flag::uint("initial-memory-map-size", "Accepted, and has no effect").hidden(),
    Flag::bool(
        "mark-compacted",
        "Mark the latest revision after restore as the point of scheduled compaction (required if --bump-revision > 0, disallowed otherwise)",
    ),
    Flag::text("name", "default", "Human-readable name for this member"),
    Flag::bool("skip-hash-check", "Ignore snapshot integrity hash value (required if copied from data directory)"),
    Flag::path("wal-dir", "Path to the WAL directory (use --data-dir if none given)"),
];
