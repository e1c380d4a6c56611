//! Displays the verdict on the newest point in time, in the same words for every command.

use eyrie_agent::assessment::{Advisor, ShownFinding, advise_on_loss, describe};
use eyrie_archive::Archive;
use eyrie_archive::wording::duration;
use eyrie_catalog::assessment::{Assessment, EvidenceDepth, Finding, Judge};
use eyrie_catalog::{Catalog, Completeness, Installations, Protection, UnixMillis, Verdict};
use eyrie_text::{ArchiveFlags, command_name};
use serde_json::{Value, json};

/// Follows a list that has IDs in the place of names.
pub(super) const ENCRYPTED_NAMES: &str = concat!(
    "\n             the collection names are encrypted; to see them, run `",
    command_name!("restore"),
    " --dry-run --identity KEY --data-dir UNUSED`"
);
/// Begins a further line below `rows:`.
const ROWS_LINE: &str = "\n             ";

/// The verdict on the present.
pub(super) async fn read(archive: &Archive, catalog: &Catalog) -> Protection {
    let mut protection = catalog.protection();
    refine_keys(archive, catalog, protection.newest.iter_mut().chain(&mut protection.restorable)).await;
    protection
}

/// If the recipients were ever changed, the object index tells exactly which keys are needed.
pub(super) async fn refine_keys(
    archive: &Archive,
    catalog: &Catalog,
    verdicts: impl IntoIterator<Item = &mut Verdict>,
) {
    if !catalog.has_earlier_keys() {
        return;
    }
    let Ok(index) = archive.read_index(catalog).await else { return };
    for verdict in verdicts {
        if let Some(line) = catalog.timeline(verdict.timeline) {
            verdict.keys = catalog.keys_needed(line, verdict.revision, Some(&index));
        }
    }
}

/// The verdict as JSON.
pub(super) fn machine(protection: &Protection, now: UnixMillis) -> Value {
    let mut value = json!(protection);
    value["rows_rpo_ms"] = json!(protection.rows_rpo_ms(now));
    value["metadata_rpo_ms"] = json!(protection.metadata_rpo_ms(now));
    value
}

/// The verdict as lines of text.
pub(super) fn text(protection: &Protection, catalog: &Catalog, now: UnixMillis, advisor: Advisor<'_>) -> String {
    let Some(newest) = &protection.newest else { return "The current timeline has no full snapshot yet.\n".into() };
    let mut page = format!("The newest revision, {}, {newest}.\n", newest.revision);
    if let Some(next) = advisor.advise_on_point(newest) {
        page += &format!("  Next: {next}.\n");
    }
    match &protection.restorable {
        Some(restorable) if restorable.revision == newest.revision => {}
        Some(restorable) => page += &format!("Revision {} {restorable}.\n", restorable.revision),
        None => page += "No revision of this timeline can be restored completely.\n",
    }
    page + &details(protection, catalog, now, advisor.flags)
}

/// Whether the catalog, and so [`text`], does not know of this finding's files.
pub(super) fn is_unrecorded_damage(finding: &Finding) -> bool {
    matches!(finding, Finding::FilesDamaged(files) if files.depth == EvidenceDepth::Lookup)
}

/// Whether [`text`] has a finding with its next step.
pub(super) fn is_in_text(finding: &Finding) -> bool {
    matches!(finding, Finding::NewestIncomplete(_) | Finding::SourceLost { .. })
}

/// The findings that make `judge` fail, each with its next step, unless the output `has` them already.
pub(super) fn list_problems(
    assessment: &Assessment,
    judge: Judge,
    advisor: Advisor<'_>,
    has: fn(&Finding) -> bool,
) -> String {
    let others = assessment.findings_for(judge).filter(|finding| !has(finding));
    others.map(|finding| format!("Problem: {}.\n  Next: {}.\n", describe(finding), advisor.advise(finding))).collect()
}

/// Adds the answers and the findings to an object of JSON. Only a question that `judge` has examined can have a yes.
pub(super) fn add_assessment(value: &mut Value, assessment: &Assessment, judge: Judge, advisor: Advisor<'_>) {
    value["answers"] = json!(assessment.answers.examined_by(judge));
    value["findings"] = json!(ShownFinding::list(assessment, advisor));
}

/// What a restore would lose, which keys it needs, and a large loss at the source.
pub(super) fn details(protection: &Protection, catalog: &Catalog, now: UnixMillis, flags: &ArchiveFlags) -> String {
    let mut page = String::new();
    if let (Some(restorable), Some(metadata_ms)) = (&protection.restorable, protection.metadata_rpo_ms(now)) {
        let rows = match protection.rows_rpo_ms(now) {
            _ if restorable.state == Completeness::MetadataOnly => {
                describe_unarchived_rows(&catalog.current().installations()).to_owned()
            }
            None => "not known".to_owned(),
            Some(rows_ms) => format!("at most {} of inserts and deletes{}", duration(rows_ms), unflushed(protection)),
        };
        page += &format!(
            "A restore now would lose\n  rows:      {rows}\n  metadata:  at most {} of changes\n",
            duration(metadata_ms)
        );
    }
    if let Some(problem) = protection.row_log_problem() {
        page += &format!("Warning: the newest writes in Milvus's message queue are not archived: {problem}.\n");
    }
    if let Some(verdict) = protection.restorable.as_ref().or(protection.newest.as_ref())
        && verdict.keys.is_encrypted()
    {
        page += &format!("Encryption: a restore of revision {} {}.\n", verdict.revision, verdict.keys);
    }
    if let Some(loss) = &protection.loss {
        page += &format!("Warning: {loss}.\n  {}.\n", advise_on_loss(loss, flags));
    }
    page
}

/// The rows that a timeline without objects loses. A Milvus may have started since the newest full snapshot.
fn describe_unarchived_rows(installations: &Installations) -> &'static str {
    if installations.complete && installations.known.is_empty() {
        "no Milvus found in the full snapshots (if you run Milvus, its rows are NOT archived)"
    } else {
        "all (objects are not archived)"
    }
}

fn unflushed(protection: &Protection) -> String {
    let each = protection.unflushed.iter().map(|one| format!("{} ({})", one.collection, duration(one.behind_ms)));
    let mut text = match each.collect::<Vec<_>>().join(", ") {
        all if all.is_empty() => all,
        all => format!("{ROWS_LINE}not flushed, and only in Milvus's message queue: {all}"),
    };
    text.extend(protection.describe_queue().map(|queue| format!("{ROWS_LINE}{queue}")));
    if protection.is_unflushed_uncertain {
        let restore = concat!(command_name!("restore"), " --dry-run");
        text += &format!("{ROWS_LINE}to list the unflushed collections, run `{restore}` for this revision");
    } else if protection.unflushed.iter().any(|one| one.collection.name.is_none()) {
        text += ENCRYPTED_NAMES;
    }
    text
}

#[cfg(test)]
mod tests {
    use eyrie_catalog::{Archived, Installation};

    use super::*;

    #[test]
    fn all_rows_count_as_lost_unless_the_snapshots_have_no_milvus() {
        let loses_all =
            |known, complete| describe_unarchived_rows(&Installations { known, complete }).starts_with("all");
        let milvus = Installation { root: "by-dev".into(), archived: Archived::KeysOnly };

        assert!(loses_all(vec![milvus], true));
        assert!(loses_all(Vec::new(), false));
        assert!(!loses_all(Vec::new(), true));
    }
}
