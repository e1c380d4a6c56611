//! Reads the JSON of other programs, in which any field may be missing.

use serde_json::Value;

/// The string, or an empty one.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The items of a list, or none.
pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The fields of an object, or none.
pub(crate) fn fields(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

/// The mount that contains `path`. `field` names the path of a mount; of nested mounts, the innermost counts.
pub(crate) fn innermost_mount<'a>(mounts: &'a Value, field: &str, path: &str) -> Option<&'a Value> {
    let path = std::path::Path::new(path);
    let containing =
        items(mounts).iter().filter(|mount| mount[field].is_string() && path.starts_with(text(&mount[field])));
    containing.max_by_key(|mount| text(&mount[field]).len())
}

/// Removes fields from an object.
pub(crate) fn remove_fields(object: &mut Value, names: &[&str]) {
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|name, _| !names.contains(&name.as_str()));
    }
}

/// The words of a command, which is a list, or one text as in Podman and in short Compose files.
pub(crate) fn words(command: &Value) -> Vec<&str> {
    command.as_str().map_or_else(|| items(command).iter().map(text).collect(), |line| line.split_whitespace().collect())
}

/// The first of each set of equal values, in their order.
pub(crate) fn list_distinct<T: PartialEq>(values: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut distinct = Vec::new();
    for value in values {
        if !distinct.contains(&value) {
            distinct.push(value);
        }
    }
    distinct
}
