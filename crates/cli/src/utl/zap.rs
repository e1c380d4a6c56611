//! Log lines on standard error in the format of zap's console encoder, as in etcdutl.

use eyrie_basics::UnixMillis;

/// Writes one line: time, level, source location, message, and fields as JSON.
pub(super) fn line(level: &str, place: &str, message: &str, fields: &[(&str, serde_json::Value)]) {
    let mut text = format!("{}\t{level}\t{place}\t{message}", UnixMillis::now().to_rfc3339_secs());
    if !fields.is_empty() {
        let fields: Vec<String> = fields.iter().map(|(name, value)| format!("\"{name}\": {}", spaced(value))).collect();
        text += &format!("\t{{{}}}", fields.join(", "));
    }
    eprintln!("{text}");
}

/// zap writes a space after each comma of a list.
fn spaced(value: &serde_json::Value) -> String {
    match value {
        serde_json::Value::Array(items) => format!("[{}]", items.iter().map(spaced).collect::<Vec<_>>().join(", ")),
        other => other.to_string(),
    }
}
