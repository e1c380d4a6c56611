//! `usage`: shows what fills Milvus's bucket.

use std::collections::BTreeMap;

use eyrie_archive::Result;
use eyrie_archive::wording::plural;
use eyrie_milvus_formats::ObjectClass;
use eyrie_milvus_formats::consistency::Sum;
use eyrie_milvus_formats::damage::describe_class;
use eyrie_milvus_formats::usage::CollectionUsage;
use eyrie_restore::live::{self, UsageReport};
use eyrie_text::{byte_size, printable};

use super::settings::Settings;
use super::{DONE, FAILED, Output};
use crate::progress::Progress;

/// Lines of a list in the text without `--all`.
const LINES_SHOWN: usize = 20;

#[derive(clap::Args)]
pub(super) struct Usage {
    #[command(flatten)]
    pub(super) settings: Settings,
    /// Show all collections and prefixes, not only the largest
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    pub(super) output: Output,
}

impl Usage {
    pub(super) async fn run(self) -> Result<i32> {
        let config = self.settings.with_optional_archive()?;
        let report = live::usage(&config, &Progress::status(self.output).scoped()).await?;
        self.output.print(&report, &self.text(&report));
        Ok(if report.warnings.is_empty() { DONE } else { FAILED })
    }

    fn text(&self, report: &UsageReport) -> String {
        let usage = &report.usage;
        let mut page = format!(
            "{}: {} in {}\n",
            report.bucket,
            byte_size(usage.total.bytes),
            plural(usage.total.objects, "object")
        );
        page += &row(usage.in_use, "in use");
        page += &row(usage.dropped, "dropped or compacted; Milvus deletes them after dataCoord.gc.dropTolerance");
        page += &row(
            usage.unreferenced,
            "not referenced by metadata; Milvus deletes them after dataCoord.gc.missingTolerance",
        );
        page += &row(usage.recent, "not referenced by metadata yet, written in the last hour");
        page += &row(add_up(usage.other.values()), "outside Milvus's data prefixes");
        page += &match report.unfinished_uploads {
            Some(uploads) => {
                format!(
                    "In addition: {} in {}\n",
                    byte_size(uploads.bytes),
                    plural(uploads.objects, "unfinished upload")
                )
            }
            None => "Unfinished uploads are not counted.\n".into(),
        };

        let kinds = usage.kinds.iter().map(|(class, sum)| (describe_class(*class).to_owned(), *sum)).collect();
        page += &self.list("In use, by kind of file", &kinds);
        page += &self.list("In use, by database", &usage.databases);
        page += &self.section("Collections", usage.collections.iter().map(collection).collect());
        page += &self.list("Not referenced by metadata", &usage.unreferenced_folders);
        page += &self.list("Outside Milvus's data prefixes", &usage.other);

        page += "\nNothing was deleted. Earlier versions of objects, if the bucket keeps them, are not counted.\n";
        report.warnings.iter().for_each(|warning| page += &format!("Warning: {warning}.\n"));
        page
    }

    fn list(&self, title: &str, sums: &BTreeMap<String, Sum>) -> String {
        let mut sums: Vec<_> = sums.iter().collect();
        sums.sort_by_key(|(_, sum)| std::cmp::Reverse(sum.bytes));
        self.section(title, sums.into_iter().map(|(name, sum)| row(*sum, &printable(name))).collect())
    }

    fn section(&self, title: &str, mut lines: Vec<String>) -> String {
        if !self.all && lines.len() > LINES_SHOWN {
            let more = lines.split_off(LINES_SHOWN).len();
            lines.push(format!("  and {more} more; --all shows them\n"));
        }
        if lines.is_empty() { String::new() } else { format!("\n{title}:\n{}", lines.concat()) }
    }
}

fn collection(usage: &CollectionUsage) -> String {
    let name = usage.name.as_ref().map_or_else(|| format!("collection {} (no longer exists)", usage.id), printable);
    let kind = |(class, sum): (&ObjectClass, &Sum)| (describe_class(*class), *sum);
    let parts = usage.kinds.iter().map(kind).chain([("dropped", usage.dropped), ("unreferenced", usage.unreferenced)]);
    let parts: Vec<(&str, Sum)> = parts.filter(|(_, sum)| sum.objects > 0).collect();

    let total = add_up(parts.iter().map(|(_, sum)| sum));
    let parts: Vec<String> = parts.iter().map(|(what, sum)| format!("{what} {}", byte_size(sum.bytes))).collect();
    row(total, &format!("{name}: {}", parts.join(", ")))
}

fn add_up<'a>(sums: impl Iterator<Item = &'a Sum>) -> Sum {
    sums.fold(Sum::default(), |all, one| Sum { objects: all.objects + one.objects, bytes: all.bytes + one.bytes })
}

fn row(sum: Sum, what: &str) -> String {
    format!("  {:>10}  {:>16}  {what}\n", byte_size(sum.bytes), plural(sum.objects, "object"))
}
