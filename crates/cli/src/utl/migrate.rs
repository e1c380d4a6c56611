//! `migrate`: creates a new data directory from that of a stopped etcd, without changing the original. With
//! `--target-version` it acts as `etcdutl migrate`: it converts etcd's data directory in place for another release.

use std::path::Path;

use eyrie_ctl::cli::Parsed;
use eyrie_ctl::exit::{CommandResult, Failure};
use eyrie_ctl::{Format, NamedValue};
use eyrie_disk::datadir::{DataDir, Kind};
use eyrie_disk::etcd::{self, Converted, EtcdDir, Imported};
use eyrie_disk::storage_version::{SUPPORTED, StorageVersion};
use eyrie_text::plural;
use serde_json::json;

use super::progress::{file_len, while_writing};
use super::{lock, zap};
use crate::output::out;

const PLACE: &str = "utl/migrate.rs";

pub(super) fn run(parsed: &Parsed) -> CommandResult {
    if !parsed.args.is_empty() {
        return Err(Failure::args(format!("migrate takes no arguments, got {:?}", parsed.arg(0))));
    }
    if parsed.changed("target-version") {
        return convert(parsed);
    }
    if !parsed.changed("from") {
        return Err(Failure::error(
            "required flag(s) \"from\" not set. To copy the data of a stopped etcd into --data-dir, pass its data \
             directory with --from DIR. To convert etcd's data in --data-dir for another release of etcd, pass \
             --target-version X.Y",
        ));
    }
    if parsed.changed("force") {
        return Err(Failure::args("--force has an effect only with --target-version. Omit --force"));
    }
    let format = Format::of(parsed)?;
    if format == Format::Protobuf {
        return format.print(&[]);
    }
    let from = &parsed.text("from");
    let to = &parsed.text("data-dir");
    let optional = |name: &str| Some(parsed.text(name)).filter(|text| !text.is_empty());
    let from_wal_dir = optional("from-wal-dir");
    let open = || EtcdDir::open(Path::new(from), from_wal_dir.as_deref().map(Path::new));
    let source = lock::wait(parsed, open).map_err(Failure::error)?;
    zap::line(
        "info",
        PLACE,
        "adopting data directory",
        &[
            ("from", json!(from)),
            ("data-dir", json!(to)),
            ("cluster-id", json!(format!("{:x}", source.cluster()))),
            ("member-id", json!(format!("{:x}", source.member().0))),
            ("name", json!(source.name())),
            ("log-entries-after-database", json!(source.tail_len())),
        ],
    );
    if let Some((file, offset)) = source.torn() {
        let fields = [("file", json!(file.display().to_string())), ("offset", json!(offset))];
        zap::line("warn", PLACE, "skipped an incomplete record at the end of the log", &fields);
    }
    if source.auth_enabled().map_err(Failure::error)? {
        zap::line("warn", PLACE, super::restore::AUTH_WARNING, &[]);
    }
    let wal_dir = optional("wal-dir");
    let name = optional("name");
    let adopted = while_writing(file_len(&Path::new(from).join("member/snap/db")), || {
        source.import(Path::new(to), wal_dir.as_deref().map(Path::new), name.as_deref())
    });
    let adopted = adopted.map_err(Failure::error)?;
    zap::line("info", PLACE, "adopted data directory", &[("from", json!(from)), ("data-dir", json!(to))]);
    print_adopted(&adopted, from, to, format)
}

/// Reports what was adopted.
fn print_adopted(adopted: &Imported, from: &str, to: &str, format: Format) -> CommandResult {
    if format != Format::Simple {
        return format.print(&[
            NamedValue::number("REVISION", "Revision", "revision", adopted.revision),
            NamedValue::number("KEYS", "Keys", "keys", adopted.keys),
            NamedValue::number("LEASES", "Leases", "leases", adopted.leases),
            NamedValue::number("RECORDS", "Records", "records", adopted.records),
            NamedValue::number("LOG ENTRIES", "Log entries", "logEntries", adopted.entries),
        ]);
    }
    out(&format!(
        "adopted {from} as {to}: revision {}, {}, {}; {} of history, {} applied after them. {from} is unchanged\n",
        adopted.revision,
        plural(adopted.keys as u64, "key"),
        plural(adopted.leases as u64, "lease"),
        plural(adopted.records, "record"),
        plural(adopted.entries as u64, "log entry")
    ));
    Ok(())
}

/// `etcdutl migrate`, with its messages and exit codes.
fn convert(parsed: &Parsed) -> CommandResult {
    if let Some(flag) = ["from", "from-wal-dir", "name"].into_iter().find(|flag| parsed.changed(flag)) {
        return Err(Failure::args(format!(
            "--{flag} cannot be combined with --target-version: Eyrie imports data of every supported release without conversion. \
             Omit one of the two"
        )));
    }
    let target = target_version(&parsed.text("target-version"))?;
    let data_dir = parsed.text("data-dir");
    let dir = Path::new(&data_dir);
    if matches!(DataDir::inspect(dir), Ok(Kind::Eyrie { .. } | Kind::Newer { .. })) {
        return Err(Failure::error(format!(
            "{} is a data directory of Eyrie, which etcd cannot use in any version. Nothing was changed. To go back to etcd \
             {target}, save a snapshot from the running server (etcdctl snapshot save FILE) and restore it with the etcdutl of \
             that release, or with --data-dir-format etcd",
            dir.display()
        )));
    }
    let wal_dir = Some(parsed.text("wal-dir")).filter(|text| !text.is_empty());
    let version = |version: StorageVersion| ("storage-version", json!(version.to_string()));
    let convert = || etcd::convert(dir, wal_dir.as_deref().map(Path::new), target, parsed.bool("force"));
    match lock::wait(parsed, convert).map_err(Failure::error)? {
        Converted::Unchanged => zap::line("info", PLACE, "storage version up-to-date", &[version(target)]),
        Converted::Steps(steps) => {
            for step in steps {
                zap::line("info", PLACE, "updated storage version", &[("new-storage-version", json!(step.stored()))]);
            }
        }
        Converted::Forced { cause } => {
            zap::line("info", PLACE, "normal migrate failed, trying with force", &[("error", json!(cause))]);
            let done = if target == SUPPORTED[0] { "cleared" } else { "set" };
            zap::line("warn", PLACE, &format!("forcefully {done} storage version"), &[version(target)]);
        }
    }
    Ok(())
}

fn target_version(text: &str) -> Result<StorageVersion, Failure> {
    if text.matches('.').count() != 1 {
        return Err(Failure::args(format!("wrong target version format, expected \"X.Y\", got {text:?}")));
    }
    let version: Result<StorageVersion, ()> = text.parse();
    let version =
        version.map_err(|()| Failure::args(format!("failed to parse target version: {text:?} is not \"X.Y\"")))?;
    if version < SUPPORTED[0] {
        return Err(Failure::args(format!("target version \"{version}\" not supported. Minimal \"{}\"", SUPPORTED[0])));
    }
    Ok(version)
}
