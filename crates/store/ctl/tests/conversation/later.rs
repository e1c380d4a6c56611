//! Removes from this client's output what releases after upstream's 3.5.1 added, so that the rest can be compared.

use crate::place::Outcome;
use crate::script::Step;

/// Lines of help pages: flags and commands of later releases.
const HELP_LINES: [&str; 17] = [
    "\tcompletion",
    "\tdowngrade ",
    "\toptions\t",
    "--auth-jwt-token",
    "--bump-revision",
    "\tConsistency of the list",
    "--mark-compacted",
    "--max-create-rev",
    "--max-mod-rev",
    "--max-recv-bytes",
    "--max-request-bytes",
    "--max-txn-ops",
    "--min-create-rev",
    "--min-mod-rev",
    "--range[",
    "Revision from which changes are mirrored",
    "--stream[",
];
/// The description of `endpoint status`, now and in 3.5.1.
const STATUS_ITEMS: [&str; 2] = [
    "endpoint, ID, version, storage version, db size, in use, percentage not in use, quota, is leader, is learner, raft \
     term, raft index, raft applied index, errors, downgrade target version, downgrade enabled.",
    "endpoint, ID, version, db size, is leader, is learner, raft term, raft index, raft applied index, errors.",
];
/// New columns of `endpoint status`, from the last one.
const STATUS_COLUMNS: [usize; 6] = [15, 14, 7, 6, 5, 3];
/// New columns of `endpoint hashkv`.
const HASH_COLUMNS: [usize; 1] = [2];
/// New lines of both with `-w fields`.
const FIELDS: [&str; 6] =
    ["StorageVersion", "DBSizeInUse", "DBSizeQuota", "DowngradeTargetVersion", "DowngradeEnabled", "HashRevision"];

/// A help page without later flags and commands.
pub(crate) fn without_help(page: &str) -> String {
    let kept = page.split('\n').filter(|line| !HELP_LINES.iter().any(|later| line.contains(later)));
    let page = kept.collect::<Vec<_>>().join("\n").replace(STATUS_ITEMS[0], STATUS_ITEMS[1]);
    page.replace("3.7.4", "3.5.1").replace("API VERSION:\n\t3.7", "API VERSION:\n\t3.5")
}

/// The output of a step without later fields of JSON, and without the warning before a range is deleted.
pub(crate) fn without_additions(outcome: Outcome) -> Outcome {
    let mut stdout = outcome.stdout.replace(r#","CancelReason":"""#, "");
    while let Some((before, rest)) = stdout.split_once(r#""clientURLs":"#)
        && let Some(at) = rest.find(r#""clientURLS":"#)
    {
        stdout = format!("{before}{}", &rest[at..]);
    }

    let stderr = outcome.stderr.split('\n').filter(|line| !line.starts_with("Warning: ALL keys from"));
    Outcome { stdout, stderr: stderr.collect::<Vec<_>>().join("\n"), ..outcome }
}

/// The output of a step without later columns and fields.
pub(crate) fn without_columns(step: &Step, outcome: Outcome) -> Outcome {
    let has = |word: &str| step.words.iter().any(|other| other == word);
    let columns: &[usize] = match (has("endpoint"), has("status"), has("hashkv")) {
        (true, true, _) => &STATUS_COLUMNS,
        (true, _, true) => &HASH_COLUMNS,
        _ => return outcome,
    };
    let is_field = |line: &str| FIELDS.iter().any(|name| line.starts_with(&format!("\"{name}\" :")));
    let lines = outcome.stdout.split('\n').filter(|line| !is_field(line)).map(|line| match line.chars().next() {
        Some('{' | '[' | '"') | None => line.to_owned(),
        // The first cell of a table is after the border.
        Some('|') => without(line, "|", columns, 1),
        Some('+') => without(line, "+", columns, 1),
        Some(_) => without(line, ", ", columns, 0),
    });
    let stdout = lines.collect::<Vec<_>>().join("\n");
    Outcome { stdout, ..outcome }
}

fn without(line: &str, separator: &str, columns: &[usize], first: usize) -> String {
    let mut cells: Vec<&str> = line.split(separator).collect();
    for column in columns {
        if column + first < cells.len() {
            cells.remove(column + first);
        }
    }
    cells.join(separator)
}
