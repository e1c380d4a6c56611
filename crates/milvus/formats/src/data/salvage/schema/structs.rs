//! Arrays of structs. Milvus stores each member as a field named `array[member]`; the array has the ID before the first.

use super::check::is_name;
use crate::data::logical::meta::{FieldSchema, StructArrayField};

/// The names of the array and of the member, if this is the name of a member.
pub(super) fn split_name(name: &str) -> Option<(&str, &str)> {
    name.strip_suffix(']')?.split_once('[').filter(|(array, member)| is_name(array) && is_name(member))
}

/// Separates the plain fields from the arrays.
pub(super) fn group_members(fields: impl Iterator<Item = FieldSchema>) -> (Vec<FieldSchema>, Vec<StructArrayField>) {
    let mut plain = Vec::new();
    let mut arrays: Vec<StructArrayField> = Vec::new();
    for field in fields {
        let Some((array, name)) = split_name(&field.name) else {
            plain.push(field);
            continue;
        };

        let member = FieldSchema { name: name.to_owned(), ..field.clone() };
        match arrays.last_mut().filter(|last| last.name == array) {
            Some(last) => last.fields.push(member),
            None => arrays.push(StructArrayField {
                field_id: field.field_id - 1,
                name: array.to_owned(),
                fields: vec![member],
                ..StructArrayField::default()
            }),
        }
    }
    (plain, arrays)
}
