//! The report of a rescue for people, and its next steps.

use eyrie_ctl::cli::Parsed;
use eyrie_disk::datadir::DataDirFormat;
use eyrie_disk::rescue::{DirectoryReport, Outcome, RescueReport, StoreFormat};
use eyrie_text::{plural, shell_word};

use super::Printed;
use super::bucket::BucketCheck;

/// Doubtful keys in the text. The JSON has more.
const SHOWN_KEYS_MAX: usize = 10;

pub(super) fn describe(printed: &Printed<'_>) -> String {
    let report = printed.report;
    let mut lines = vec![describe_outcome(report)];

    let content = [(report.keys, "key"), (report.leases, "lease"), (report.users, "user"), (report.roles, "role")];
    let content = content.map(|(number, noun)| plural(number as u64, noun)).join(", ");
    let to = printed.to.unwrap_or("a new directory");
    lines.push(match printed.written {
        true => format!("Wrote {to}: {content}. Nothing else was changed."),
        false => format!("Would write {to}: {content}. Nothing was changed."),
    });

    lines.push(String::new());
    for dir in &report.directories {
        lines.push(describe_directory(dir));
        lines.extend(dir.damage.iter().map(|damage| format!("  damage: {damage}")));
    }

    let mut missing = report.missing.clone();
    if !report.doubtful_keys.is_empty() {
        let keys = &report.doubtful_keys[..report.doubtful_keys.len().min(SHOWN_KEYS_MAX)];
        missing.push(format!("among the affected keys: {}", keys.join(", ")));
    }
    let mut bucket = printed.bucket.as_ref().map(BucketCheck::lines).unwrap_or_default();
    if !bucket.is_empty() && report.outcome != Outcome::Complete {
        bucket.push("this check cannot detect lost keys: it covers only files that recovered keys reference".into());
    }
    for (heading, items) in
        [("What may be missing or wrong", missing), ("Milvus's bucket", bucket), ("Notes", notes(report))]
    {
        if !items.is_empty() {
            lines.push(format!("\n{heading}:"));
            lines.extend(items.iter().map(|item| format!("  - {item}")));
        }
    }

    lines.push("\nNext:".into());
    lines.extend(printed.next.iter().zip(1..).map(|(step, number)| format!("  {number}. {step}")));
    lines.join("\n") + "\n"
}

pub(super) fn next_steps(
    report: &RescueReport,
    is_bucket_in_doubt: bool,
    format: DataDirFormat,
    parsed: &Parsed,
) -> Vec<String> {
    let mut steps = list_alternatives(report, parsed);
    if parsed.bool("dry-run") {
        let instead = if parsed.changed("to") { "without" } else { "with --to NEW instead of" };
        steps.push(format!("To write the new directory, run this command again {instead} --dry-run"));
        return steps;
    }

    if parsed.changed("initial-cluster") {
        steps.push(
            "Run this command again for each other new member, with its --name and peer URLs, and the same original \
             directories"
                .into(),
        );
    }
    steps.push(describe_start(format, parsed));
    if is_bucket_in_doubt {
        let flag = |name: &str| format!("--{name} {}", shell_word(parsed.text(name)));
        steps.push(format!(
            "Before Milvus starts, list the damaged files and the ways to repair them: eyrie doctor {} {}",
            flag("bucket"),
            flag("bucket-root")
        ));
    }
    if report.outcome == Outcome::Complete && !is_bucket_in_doubt {
        steps.push("Restart Milvus. Keep the old directory until Milvus works".into());
    } else {
        steps.push(
            "Restart Milvus with dataCoord.enableGarbageCollection set to false. Otherwise Milvus deletes the files of \
             segments whose keys are lost. Keep that setting and the old directory until you have checked the \
             collections"
                .into(),
        );
    }
    if report.voters > 1 && !parsed.changed("initial-cluster") {
        steps.push(
            "The new cluster has one member. Add others with empty directories: eyrie ctl member add --help".into(),
        );
    }
    steps
}

/// The steps that come before the use of this result.
fn list_alternatives(report: &RescueReport, parsed: &Parsed) -> Vec<String> {
    let may_lack_writes = matches!(report.outcome, Outcome::Earlier | Outcome::Partial);
    let mut steps = Vec::new();
    if report.voters > 1 {
        steps.push(
            "If a majority of the old members still works, do not use this result: replace the damaged member instead. \
             Otherwise stop all old members permanently"
                .to_owned(),
        );
    }
    if may_lack_writes {
        steps.push(
            "If you have a backup or the directory of another member, check whether it contains more data".into(),
        );
    }
    if report.uncommitted_left_out > 0 && !parsed.bool("uncommitted") {
        steps.push(
            "To keep the requests that were left out, run this command again with --uncommitted and another --to"
                .into(),
        );
    }
    if report.outcome == Outcome::Partial && !parsed.bool("uncommitted") {
        steps.push("An older but consistent state may be left: try --exact-only --dry-run, without --to".into());
    }
    let was_etcd = report.directories.iter().all(|dir| matches!(dir.format, StoreFormat::Etcd));
    if was_etcd && !parsed.changed("data-dir-format") {
        steps.push(
            "The new directory is for Eyrie, and etcd cannot start on it. To keep etcd, also the one inside Milvus, run \
             this command again with --data-dir-format etcd and a new --to, and follow its steps instead"
                .into(),
        );
    }
    steps
}

fn describe_start(format: DataDirFormat, parsed: &Parsed) -> String {
    let flags = "adding your flags for addresses and TLS";
    match format {
        DataDirFormat::Eyrie => format!("Start the store, {flags}: {}", serve_command("eyrie serve", parsed)),
        DataDirFormat::Etcd => format!(
            "If etcd runs inside Milvus, stop Milvus, put {} in the place of the old directory (Milvus's etcd.data.dir), and \
             give it the same owner. Otherwise start etcd, {flags}: {}",
            shell_word(parsed.text("to")),
            serve_command("etcd", parsed)
        ),
    }
}

fn serve_command(server: &str, parsed: &Parsed) -> String {
    let mut command = format!("{server} --data-dir {}", shell_word(parsed.text("to")));
    for flag in ["name", "initial-advertise-peer-urls", "initial-cluster", "initial-cluster-token"] {
        if parsed.changed(flag) {
            command += &format!(" --{flag} {}", shell_word(parsed.text(flag)));
        }
    }
    command
}

fn describe_directory(dir: &DirectoryReport) -> String {
    let format = match dir.format {
        StoreFormat::Etcd => "etcd",
        StoreFormat::Eyrie => "Eyrie",
    };
    let owner = dir.member_id.as_ref().zip(dir.cluster_id.as_ref());
    let owner = owner.map(|(member, cluster)| format!(", member {member} of cluster {cluster}")).unwrap_or_default();
    let database =
        dir.database_revision.map_or("no database".into(), |revision| format!("database up to revision {revision}"));
    let log = dir.log_entries.map_or("no log entries".into(), |(first, last)| format!("log entries {first} to {last}"));
    format!("Read {} ({format}{owner}): {database}, {log}", dir.path)
}

fn describe_outcome(report: &RescueReport) -> String {
    let revision = report.recovered_revision;
    match (report.outcome, report.exact_revision) {
        (Outcome::Complete, _) => {
            format!("COMPLETE: exact up to revision {revision}. These directories show no sign of a later write.")
        }
        (Outcome::Unverified, _) => format!(
            "UNVERIFIED: no write up to revision {revision} is known to be missing, but {} cannot be verified.",
            plural(report.unverified_keys as u64, "key")
        ),
        (Outcome::Earlier, _) if report.unverified_keys > 0 => format!(
            "EARLIER: the store at revision {revision}, of which {} cannot be verified. Later writes may be missing.",
            plural(report.unverified_keys as u64, "key")
        ),
        (Outcome::Earlier, _) => format!("EARLIER: exact up to revision {revision}. Later writes may be missing."),
        (Outcome::Partial, Some(exact)) => format!(
            "PARTIAL: contains every write up to revision {exact}, and some later ones. The store may never have had \
             this state."
        ),
        (Outcome::Partial, None) => "PARTIAL: no revision is known to be exact. The store may never have had this \
                                     state."
            .into(),
    }
}

fn notes(report: &RescueReport) -> Vec<String> {
    let mut notes = report.notes.clone();
    if report.revision != report.recovered_revision {
        notes.push(format!(
            "the revision is raised to {}, and history is compacted: clients may have seen revisions that are lost",
            report.revision
        ));
    }
    if report.leases > 0 {
        notes.push("leases continue when the store starts; their keys are deleted unless a client renews them".into());
    }
    notes.push(match report.auth_enabled {
        true => "authentication is enabled: clients must authenticate again".into(),
        false => "authentication is disabled in the new store".into(),
    });
    notes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_begins_with_the_outcome() {
        let directory = DirectoryReport {
            path: "old".into(),
            format: StoreFormat::Etcd,
            cluster_id: None,
            member_id: None,
            database_revision: Some(41),
            log_entries: None,
            damage: vec!["the log is missing".into()],
        };
        let report = RescueReport {
            outcome: Outcome::Earlier,
            exact_revision: Some(41),
            recovered_revision: 41,
            revision: 41,
            keys: 40,
            unverified_keys: 0,
            leases: 0,
            users: 0,
            roles: 0,
            auth_enabled: false,
            may_have_lost_login: false,
            voters: 1,
            uncommitted_applied: 0,
            uncommitted_left_out: 0,
            missing: Vec::new(),
            doubtful_keys: Vec::new(),
            notes: Vec::new(),
            directories: vec![directory],
        };

        let text = describe(&Printed { report: &report, to: Some("new"), written: true, bucket: None, next: vec![] });
        let first_words: Vec<&str> = text.lines().filter_map(|line| line.split_whitespace().next()).take(4).collect();
        assert_eq!(first_words, ["EARLIER:", "Wrote", "Read", "damage:"], "{text}");
    }
}
