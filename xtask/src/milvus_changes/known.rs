//! Reads `known.txt`, whose first lines explain its form.

use anyhow::{Result, ensure};

/// The words of each classified line, without its verdict.
pub(super) struct Known<'t>(Vec<Vec<&'t str>>);

impl<'t> Known<'t> {
    /// Reads all sections, or those up to the one with this name.
    pub(super) fn parse(text: &'t str, last_section: Option<&str>) -> Result<Self> {
        let mut lines = Vec::new();
        let mut section = None;
        for line in text.lines().filter(|line| !line.starts_with('#') && !line.is_empty()) {
            match line.strip_prefix('[') {
                Some(_) if section.is_some() && section == last_section => break,
                Some(name) => section = name.strip_suffix(']'),
                None => lines.push(line.split_whitespace().skip(1).collect()),
            }
        }
        ensure!(last_section.is_none_or(|last| section == Some(last)), "known.txt has no section of this release");
        Ok(Self(lines))
    }

    /// Whether a line begins with these words.
    pub(super) fn has(&self, words: &[&str]) -> bool {
        self.0.iter().any(|line| line.starts_with(words))
    }

    /// Whether a key has this part between its slashes.
    pub(super) fn has_key_part(&self, part: &str) -> bool {
        self.0.iter().any(|line| matches!(line[..], ["key", key] if key.split('/').any(|own| own == part)))
    }

    /// Whether a message has a field that Go calls by this name.
    pub(super) fn has_go_field(&self, message: &str, go_name: &str) -> bool {
        let is_same = |name: &str| name.replace('_', "").eq_ignore_ascii_case(go_name);
        self.0.iter().any(|line| matches!(line[..], ["field", own, _, name, ..] if own == message && is_same(name)))
    }
}
