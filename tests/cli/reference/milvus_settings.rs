//! The page of Milvus's settings, from the lists of their names and the comments in those lists.

use anyhow::{Context, Result, ensure};

use super::{check_generated_part, format_row, read_source};

const SOURCE: &str = "crates/milvus/settings/src/table.rs";
/// Each list's constant, and its heading.
const LISTS: [(&str, &str); 4] = [
    ("FOLLOWED", "Settings that Eyrie follows"),
    ("KAFKA_OPTIONS", "Options below `kafka.consumer`"),
    ("NOT_FOLLOWED", "Settings that Eyrie cannot follow"),
    ("NOT_NEEDED", "Settings that a backup does not need"),
];

#[test]
fn the_page_has_every_setting_of_milvus() -> Result<()> {
    let source = read_source(SOURCE)?;
    let mut page = String::new();
    for (constant, heading) in LISTS {
        let (_, rest) = source.split_once(&format!("const {constant}:")).context(constant)?;
        let lines: Vec<&str> = rest.lines().skip(1).take_while(|line| *line != "];").map(str::trim).collect();
        page += &format!("\n## {heading}\n\n{}", format_table(&lines)?);
    }
    check_generated_part("milvus-settings.md", &page)
}

/// One row for each comment, with the names that follow the comment.
fn format_table(lines: &[&str]) -> Result<String> {
    let mut table = "| setting | built-in default | what Eyrie does |\n|---|---|---|\n".to_owned();
    for group in lines.chunk_by(|line, next| line.starts_with("//") || !next.starts_with("//")) {
        let comment = group.iter().filter_map(|line| line.strip_prefix("// ")).collect::<Vec<_>>().join(" ");
        let names = group.iter().filter_map(|line| line.strip_prefix('"')?.strip_suffix("\","));
        let names = names.map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ");
        ensure!(!comment.is_empty(), "{SOURCE} has no comment above {names}");

        let (effect, default) = comment.split_once(" Default: ").unwrap_or((&comment, ""));
        table += &format_row(&[&names, default.trim_end_matches('.'), effect]);
    }
    Ok(table)
}
