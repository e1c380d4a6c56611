//! Normalizes outputs for comparison: ids, memory addresses, times and source positions in log lines.

/// Replaces everything that differs between runs; `loose` replaces all numbers.
pub(crate) fn text(text: &str, loose: bool) -> String {
    let mut lines: Vec<String> = text.lines().map(|text| line(text, loose)).collect();
    // Log lines of concurrent operations have no defined order.
    let log_lines = lines.iter().take_while(|line| line.starts_with("{\"level\"")).count();
    lines[..log_lines].sort();
    let mut text = lines.join("\n");
    if loose {
        text = text.replace("µs", "ms").replace("N.Ns", "N.Nms");
        while text.contains("  ") || text.contains("--") {
            text = text.replace("  ", " ").replace("--", "-");
        }
    }
    text
}

/// Reverses the list of members in a normalized output, if it has one.
pub(crate) fn with_members_reversed(text: &str) -> String {
    let reversed = |list: &str, separator: &str| list.rsplit(separator).collect::<Vec<_>>().join(separator);
    for (begin, separator, end) in [("ETCD_INITIAL_CLUSTER=\"", ",", "\""), ("\"members\":[{", "},{", "}]")] {
        if let Some((before, rest)) = text.split_once(begin)
            && let Some((list, after)) = rest.split_once(end)
        {
            return format!("{before}{begin}{}{end}{after}", reversed(list, separator));
        }
    }
    if text.starts_with("ID, ") { reversed(text, "\n") } else { text.to_owned() }
}

fn line(text: &str, loose: bool) -> String {
    let mut text = if text.starts_with("{\"level\"") { log_line(text) } else { text.to_owned() };
    // This client implements a later version than upstream's binary.
    text = text.replace("3.7.4", "3.5.1").replace("API version: 3.7", "API version: 3.5");
    for (before, end) in [("took = ", ""), ("\"took\":\"", "\""), ("\"Took\" : ", "")] {
        text = replace_after(&text, before, end);
    }
    ids(&text, loose)
}

/// Removes time, memory address and stack trace from a log line.
fn log_line(text: &str) -> String {
    let mut text = replace_after(text, "\"ts\":", ",");
    text = replace_after(&text, "etcd-endpoints://0x", "/");
    text = replace_after(&text, "\"took\":\"", "\"");
    match text.find(",\"stacktrace\":") {
        Some(at) => text[..at].to_owned() + "}",
        None => text,
    }
}

/// Replaces the text between `before` and `end` (or the end of the line).
fn replace_after(text: &str, before: &str, end: &str) -> String {
    let Some(at) = text.find(before) else { return text.to_owned() };
    let from = at + before.len();
    let len = if end.is_empty() { text[from..].len() } else { text[from..].find(end).unwrap_or(text[from..].len()) };
    format!("{}*{}", &text[..from], &text[from + len..])
}

/// Replaces lease ids: long decimal or hexadecimal numbers.
fn ids(text: &str, loose: bool) -> String {
    let mut out = String::new();
    let mut run = String::new();
    for c in text.chars().chain(['\0']) {
        if c.is_ascii_hexdigit() && !c.is_ascii_uppercase() {
            run.push(c);
            continue;
        }
        let digits = run.chars().all(|c| c.is_ascii_digit());
        match run.len() {
            13.. => out.push_str("ID"),
            1.. if loose && digits => out.push('N'),
            _ => out.push_str(&run),
        }
        run.clear();
        if c != '\0' || !text.is_empty() {
            out.push(c);
        }
    }
    out.pop();
    out
}
