//! Checks a schema that the user has edited, by itself and against the logs.

use std::collections::BTreeSet;

use super::structs::split_name;
use super::{
    ARRAY, DYNAMIC_NAME, FIELD_FIRST, Field, INT64, JSON, ObservedField, ObservedSchema, Partition, SPARSE, Schema,
    VARCHAR, type_name, type_number,
};
use crate::data::wal::columns::ARRAY_OF_VECTORS;
use crate::limits::TEXT_LEN_MAX;

/// Maximum length of a field or partition name.
const NAME_LEN_MAX: usize = 255;

impl Schema {
    /// Checks the schema itself and against the logs, and returns all problems.
    pub fn problems(&self, seen: &ObservedSchema) -> Vec<String> {
        let mut wrong = Vec::new();
        if self.collection.is_some_and(|id| id != seen.collection) {
            wrong.push(format!("the schema is for another collection: {}", self.collection.unwrap_or_default()));
        }
        if !(1..=64).contains(&self.shards) {
            wrong.push(format!("shards is {}; it must be 1 to 64", self.shards));
        }
        self.fields_problems(seen, &mut wrong);
        self.keys_problems(seen, &mut wrong);
        self.partitions_problems(seen, &mut wrong);
        self.check_functions(&mut wrong);
        wrong
    }

    fn fields_problems(&self, seen: &ObservedSchema, wrong: &mut Vec<String>) {
        let mut names = BTreeSet::new();
        let mut arrays = BTreeSet::new();
        for (place, field) in self.fields.iter().enumerate() {
            let Field { id, name, .. } = field;
            let array = split_name(name).map(|(array, _)| array);
            arrays.extend(array);
            let expected = FIELD_FIRST + (place + arrays.len()) as i64;
            if *id != expected {
                wrong.push(format!(
                    "field {name} has id {id}, but the next id is {expected}: Milvus numbers the fields of a new collection from {FIELD_FIRST} without gaps, and finds binlogs by these numbers"
                ));
            }
            if !names.insert(name) {
                wrong.push(format!("two fields have the name {name}"));
            }
            if !(is_name(name) || array.is_some() || field.dynamic && name == DYNAMIC_NAME) {
                wrong.push(format!(
                    "`{name}` is not a valid field name: use letters, digits and _, no digit at the start"
                ));
            }
            match (type_number(&field.kind), seen.fields.get(id)) {
                (None, _) => wrong.push(format!("field {name}: `{}` is not a Milvus type", field.kind)),
                // it was added after the last flush
                (_, None)
                    if (field.nullable || field.dynamic && *id == expected)
                        && seen.fields.keys().all(|older| older < id) => {}
                (_, None) => wrong.push(format!("field {name}: the bucket has no binlogs of a field {id}")),
                (Some(number), Some(logs)) if !logs.possible_types().contains(&number) => {
                    let said = &field.kind;
                    let found = logs.possible_types().into_iter().map(type_name).collect::<Vec<_>>().join(" or ");
                    wrong.push(format!(
                        "field {name} is {said} in the schema, but {found} in the binlogs of field {id}"
                    ));
                }
                (Some(number), Some(logs)) => {
                    field.problems(number, &ObservedField { data_type: number, ..*logs }, wrong)
                }
            }
        }
        for (id, logs) in &seen.fields {
            if !self.fields.iter().any(|field| field.id == *id) {
                wrong.push(format!(
                    "the bucket has binlogs of field {id} ({}), which is missing in the schema",
                    type_name(logs.data_type)
                ));
            }
        }
    }

    fn keys_problems(&self, seen: &ObservedSchema, wrong: &mut Vec<String>) {
        let keys: Vec<&Field> = self.fields.iter().filter(|field| field.primary_key).collect();
        match keys[..] {
            [key] => {
                if !matches!(type_number(&key.kind), Some(INT64 | VARCHAR)) {
                    wrong.push(format!("the primary key {} is {}; it must be Int64 or VarChar", key.name, key.kind));
                }
                if let Some(found) = seen.key.filter(|found| *found != key.id) {
                    wrong.push(format!("the primary key is field {found} (it has statistics), not {}", key.name));
                }
                if let (Some(longest), Some(most)) = (seen.key_len_max, key.max_length)
                    && longest as u64 > most
                {
                    wrong.push(format!("max_length of {} is {most}, but there is a key of {longest} bytes", key.name));
                }
            }
            _ => wrong.push(format!("{} fields are marked as primary_key; there must be one", keys.len())),
        }
        for field in &self.fields {
            if field.auto_id && !field.primary_key {
                wrong.push(format!("field {} has auto_id; only the primary key can", field.name));
            }
            if field.partition_key && !matches!(type_number(&field.kind), Some(INT64 | VARCHAR)) {
                wrong.push(format!("the partition key {} is {}; it must be Int64 or VarChar", field.name, field.kind));
            }
        }
        if self.fields.iter().filter(|field| field.partition_key).count() > 1 {
            wrong.push("more than one field is marked as partition_key".into());
        }
        if !self.fields.iter().any(|field| type_number(&field.kind).is_some_and(|number| number >= 100)) {
            wrong.push("there is no vector field".into());
        }
    }

    fn partitions_problems(&self, seen: &ObservedSchema, wrong: &mut Vec<String>) {
        let mut names = BTreeSet::new();
        for Partition { id, name } in &self.partitions {
            if !is_name(name) {
                wrong.push(format!("`{name}` is not a valid partition name"));
            }
            if !names.insert(name) {
                wrong.push(format!("two partitions have the name {name}"));
            }
            if !seen.partitions.contains(id) {
                wrong.push(format!("the bucket has no partition {id}"));
            }
        }
        for id in &seen.partitions {
            let named = self.partitions.iter().filter(|partition| partition.id == *id).count();
            if named != 1 {
                wrong.push(format!(
                    "partition {id} of the bucket is listed {named} times under partitions; list it once"
                ));
            }
        }
        let by_key = self.fields.iter().any(|field| field.partition_key);
        match (by_key, self.num_partitions) {
            (true, Some(count)) if count >= 1 => {
                let known: BTreeSet<String> = (0..count).map(|n| format!("_default_{n}")).collect();
                let foreign = names.iter().find(|name| !known.contains(name.as_str()));
                wrong.extend(foreign.map(|name| {
                    format!(
                        "with a partition key and {count} partitions, the names must be _default_0 to _default_{}, not {name}",
                        count - 1
                    )
                }));
            }
            (true, _) => {
                wrong.push("with a partition key, num_partitions must be set to the number of partitions".into())
            }
            (false, Some(_)) => wrong.push("num_partitions is set, but no field is marked as partition_key".into()),
            (false, None) => {}
        }
    }
}

impl Field {
    /// Checks the parameters of a field whose type is correct.
    fn problems(&self, number: i32, logs: &ObservedField, wrong: &mut Vec<String>) {
        let name = &self.name;
        let vector = number >= 100 && number != SPARSE;
        let element = self.element_type.as_deref().and_then(type_number);
        let stored_dim =
            if number == ARRAY_OF_VECTORS { element.and_then(|element| logs.dim_as(element)) } else { logs.dim() };
        if number == ARRAY_OF_VECTORS && stored_dim.is_none() {
            wrong.push(format!("field {name} is an array of vectors and needs element_type, for example FloatVector"));
        }
        match (self.dim, stored_dim) {
            (None, _) if vector => wrong.push(format!("field {name} is a vector and needs dim")),
            (Some(said), Some(found)) if said != found => {
                wrong.push(format!("field {name} has dim {said} in the schema, but {found} in the binlogs"));
            }
            (Some(_), _) if !vector => wrong.push(format!("field {name} has a dim, but its type has none")),
            _ => {}
        }
        let texts = number == VARCHAR || element == Some(VARCHAR);
        if texts && !self.max_length.is_some_and(|len| (1..=TEXT_LEN_MAX).contains(&len)) {
            wrong.push(format!("field {name} needs a max_length of 1 to {TEXT_LEN_MAX}"));
        }
        if number == ARRAY {
            if !element.is_some_and(|element| element <= VARCHAR && element != 20) {
                wrong.push(format!("field {name} is an array and needs element_type, for example Int64 or VarChar"));
            }
            if self.max_capacity.is_none() {
                wrong.push(format!("field {name} is an array and needs max_capacity"));
            }
        }
        if self.dynamic && number != JSON {
            wrong.push(format!("field {name} is marked as dynamic, but is not JSON"));
        }
    }
}

pub(super) fn is_name(name: &str) -> bool {
    let mut letters = name.chars();
    letters.next().is_some_and(|first| first.is_ascii_alphabetic() || first == '_')
        && letters.all(|letter| letter.is_ascii_alphanumeric() || letter == '_')
        && name.len() <= NAME_LEN_MAX
}
