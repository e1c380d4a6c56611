//! Length rules: a file over 500 lines or a function over 70 must say why, in a comment with the words "long because".
//!
//! Blank lines and comments do not count, so that the limits are no reason to write densely.

use std::fs;

use anyhow::{Context, Result, bail};

use crate::sources;

const FILE_LINES_MAX: usize = 500;
const FUNCTION_LINES_MAX: usize = 70;
/// A reason stands in so many first lines of a file or a function.
const REASON_LINES: usize = 12;
const FOLDERS: [&str; 4] = ["crates", "fuzz", "tests", "xtask"];
const EXTENSIONS: [&str; 8] = ["rs", "js", "mjs", "go", "c", "py", "proto", "yaml"];

/// Checks all source files.
///
/// # Errors
/// Lists each file and function that is too long.
pub(crate) fn check() -> Result<()> {
    let root = crate::shell::root();
    let mut violations = Vec::new();
    for folder in FOLDERS {
        for file in sources::find(&root.join(folder), &EXTENSIONS)? {
            let bytes = fs::read(&file).with_context(|| format!("read {}", file.display()))?;
            let name = file.strip_prefix(root).unwrap_or(&file).display().to_string();
            violations.extend(violations_of(&name, &String::from_utf8_lossy(&bytes)));
        }
    }
    if !violations.is_empty() {
        bail!(
            "too long:\n  {}\nSplit each, or begin it with a comment such as `// Long because it is a table.`",
            violations.join("\n  ")
        );
    }
    println!("lengths: no file over {FILE_LINES_MAX} lines and no function over {FUNCTION_LINES_MAX} without a reason");
    Ok(())
}

fn violations_of(name: &str, text: &str) -> Vec<String> {
    let lines: Vec<&str> = text.lines().collect();
    if lines.first().is_some_and(|line| line.contains("@generated")) {
        return Vec::new();
    }
    let mut violations = Vec::new();
    let len = count_code(&lines);
    if len > FILE_LINES_MAX && !has_reason(&lines) {
        violations.push(format!("{name}: {len} lines, the limit is {FILE_LINES_MAX}"));
    }
    for start in 0..lines.len() {
        if let Some(function) = function_at(&lines[start..])
            && count_code(function) > FUNCTION_LINES_MAX
            && !has_reason(function)
        {
            let line = start + 1;
            let len = count_code(function);
            violations.push(format!("{name}:{line}: a function of {len} lines, the limit is {FUNCTION_LINES_MAX}"));
        }
    }
    violations
}

/// The function that begins on the first line, in Rust, JavaScript or Go. In formatted code, it ends on the next line
/// with the same indentation that closes a block or a declaration.
fn function_at<'a>(lines: &'a [&'a str]) -> Option<&'a [&'a str]> {
    let is_qualifier = |word: &&str| {
        word.starts_with("pub") || ["const", "async", "unsafe", "extern", "\"C\"", "export", "default"].contains(word)
    };
    let keyword = lines[0].split_whitespace().find(|word| !is_qualifier(word))?;
    if !["fn", "function", "func"].contains(&keyword) {
        return None;
    }
    let indentation = |line: &str| line.len() - line.trim_start().len();
    let is_end = |line: &&str| indentation(line) == indentation(lines[0]) && line.ends_with(['}', ';']);
    Some(&lines[..=lines.iter().position(is_end)?])
}

/// The number of lines that are neither blank nor a comment. `#[` and `#!` begin Rust's attributes.
fn count_code(lines: &[&str]) -> usize {
    let is_code = |line: &&str| !(line.is_empty() || *line == "#" || line.starts_with("//") || line.starts_with("# "));
    lines.iter().map(|line| line.trim()).filter(is_code).count()
}

fn has_reason(lines: &[&str]) -> bool {
    lines.iter().take(REASON_LINES).any(|line| line.to_lowercase().contains("long because"))
}

#[cfg(test)]
mod tests {
    use super::violations_of;

    fn method(signature: &str, first_line: &str, lines: usize) -> String {
        let body = "        if x {\n        }\n".repeat((lines - 4) / 2) + &"        y();\n".repeat(lines % 2 + 1);
        format!("impl A {{\n    {signature} {{\n        {first_line}\n{body}    }}\n}}\n")
    }

    #[test]
    fn a_function_may_have_70_lines() {
        for signature in ["fn f()", "pub(crate) async fn f()", "export function f()"] {
            assert!(violations_of("a.rs", &method(signature, "x();", 70)).is_empty());
            let violations = violations_of("a.rs", &method(signature, "x();", 71));
            assert_eq!(violations, ["a.rs:2: a function of 71 lines, the limit is 70"]);
        }
    }

    #[test]
    fn a_declaration_does_not_reach_into_what_follows() {
        let text = format!("    fn declared(\n        a: u8,\n    ) -> u8;\n{}    }}\n", "x\n".repeat(80));
        assert!(violations_of("a.rs", &text).is_empty());
    }

    #[test]
    fn a_file_may_have_500_lines() {
        assert!(violations_of("a.rs", &"x\n".repeat(500)).is_empty());
        assert_eq!(violations_of("a.rs", &"x\n".repeat(501)), ["a.rs: 501 lines, the limit is 500"]);
    }

    #[test]
    fn blank_lines_and_comments_do_not_count() {
        assert!(violations_of("a.rs", &"x\n\n    // Why.\n/// What.\n".repeat(500)).is_empty());
        assert!(violations_of("a.yaml", &"x: 1\n# Why.\n".repeat(500)).is_empty());
        assert_eq!(violations_of("a.rs", &"#[test]\n".repeat(501)).len(), 1);
        assert!(violations_of("a.rs", &method("fn f()", "x();\n\n        // Why.", 70)).is_empty());
    }

    #[test]
    fn a_reason_at_the_beginning_allows_more() {
        let reason = "// Long because it is a table.";
        assert!(violations_of("a.rs", &method("fn f()", reason, 90)).is_empty());
        assert!(violations_of("a.rs", &format!("{reason}{}", "\nx".repeat(600))).is_empty());
        assert_eq!(violations_of("a.rs", &format!("{}{reason}", "x\n".repeat(600))).len(), 1);
    }
}
