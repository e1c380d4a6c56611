//! Finds the links and the anchors of a Markdown page.

use std::collections::BTreeSet;

/// The targets of all links and images that are not URLs.
pub(super) fn find_relative_targets(page: &str) -> Vec<&str> {
    let mut targets: Vec<&str> = Vec::new();
    for line in lines_outside_code(page) {
        let inline = line.split("](").skip(1);
        let defined = line.strip_prefix('[').and_then(|rest| rest.split_once("]: ")).map(|(_, target)| target);
        targets.extend(inline.chain(defined).filter_map(|rest| rest.split([')', ' ']).next()));
    }
    targets.retain(|target| !target.is_empty() && !target.contains(':'));
    targets
}

/// The anchors that GitHub and mdBook give to the headings.
pub(super) fn find_anchors(page: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for line in lines_outside_code(page) {
        let Some(heading) = line.strip_prefix('#').and_then(|rest| rest.trim_start_matches('#').strip_prefix(' '))
        else {
            continue;
        };

        // A repeated heading gets a number.
        let first = convert_to_anchor(heading);
        let mut anchor = first.clone();
        let mut repetitions = 0;
        while !anchors.insert(anchor) {
            repetitions += 1;
            anchor = format!("{first}-{repetitions}");
        }
    }
    anchors
}

fn convert_to_anchor(heading: &str) -> String {
    let mut parts = heading.trim().split("](");
    let mut text = parts.next().unwrap_or_default().to_owned();
    text.extend(parts.map(|part| part.split_once(')').map_or(part, |(_target, rest)| rest)));

    text.retain(|letter| letter.is_alphanumeric() || matches!(letter, ' ' | '-' | '_'));
    text.to_lowercase().replace(' ', "-")
}

fn lines_outside_code(page: &str) -> Vec<&str> {
    let mut lines = Vec::new();
    let mut is_code = false;
    for line in page.lines() {
        if line.trim_start().starts_with("```") {
            is_code = !is_code;
        } else if !is_code {
            lines.push(line);
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::{find_anchors, find_relative_targets};

    #[test]
    fn urls_and_code_blocks_have_no_relative_targets() {
        let page = "[a](a.md#x), ![b](b.png \"title\") [c](https://example.com)\n```\n[d](d.md)\n```\n[e]: e.md\n";
        assert_eq!(find_relative_targets(page), ["a.md#x", "b.png", "e.md"]);
    }

    #[test]
    fn headings_become_anchors() {
        let page = "# Milvus's `job_failed`: 2.6\n## Undo\n```\n# comment\n```\n### Undo\n## A [link](a.md) here\n#1\n";
        let anchors: Vec<String> = find_anchors(page).into_iter().collect();
        assert_eq!(anchors, ["a-link-here", "milvuss-job_failed-26", "undo", "undo-1"]);
    }
}
