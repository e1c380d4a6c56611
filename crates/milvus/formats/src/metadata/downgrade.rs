//! Checks whether an older Milvus release can read metadata written by a newer one.
//!
//! ```text
//! each restored key ─▶ required feature ─▶ first release that supports it ─▶ newer than the target release?
//! ```
//! Anything not known to be readable counts as unreadable. An older release often reports no error, but misses rows or
//! deletes objects for which it finds no key.

use std::fmt;

use thiserror::Error;

use crate::data::logical::is_vector_type;
use crate::data::logical::meta::{FieldSchema, StructArrayField};
use crate::metadata::key::Key;
use crate::metadata::layout::{Layout, generation_of_key, is_known};
use crate::metadata::value::{SegmentLevel, TOMBSTONE, Value, message};
use crate::metadata::wire::{has_field, read_number};
use crate::proto;
use crate::release::Release;

/// Why an older Milvus release must not use the metadata.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum Unreadable {
    /// The release does not support some keys, or misinterprets them.
    #[error("Milvus {release} cannot read {count} of the keys. The first is `{first}`: {feature}")]
    Keys {
        /// The target release.
        release: Release,
        /// The first such key.
        first: String,
        /// The unsupported feature.
        feature: Feature,
        /// Number of such keys.
        count: u64,
    },
    /// One of the two releases is unknown.
    #[error("this program does not know whether Milvus {to} can read metadata of Milvus {from}")]
    Release {
        /// The release that wrote the metadata.
        from: Release,
        /// The target release.
        to: Release,
    },
}

/// A feature that not all releases support.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// A class of keys, and the first release that supports it.
    Class(&'static str, Release),
    /// The storage version of a segment.
    StorageVersion(i64),
    /// A segment with a manifest.
    Manifest,
    /// An L0 segment.
    LevelZero,
    TextIndex,
    /// A JSON index, by data format.
    JsonIndex(i64),
    /// Logs in a file format other than Parquet.
    LogFormat,
    /// An index below `index_v1/`.
    IndexPath,
    FieldType(i32),
    /// A scalar field that is nullable or has a default value.
    OptionalField,
    /// A nullable vector field.
    NullableVector,
    /// An array whose elements may be null, or are arrays.
    ArrayElements,
    FunctionType(i32),
    ExternalCollection,
    /// A value that this crate cannot decode.
    BadValue,
}

/// Checks that `release` can read all metadata of one deployment. This always holds if it is not older than the release
/// that wrote the metadata.
///
/// Keys that a restore onto an empty queue removes are not checked: queue state, jobs in progress and snapshots.
///
/// # Errors
/// [`Unreadable`] describes the first obstacle.
pub fn check<B: AsRef<[u8]>>(
    layout: &Layout,
    pairs: impl IntoIterator<Item = (B, B)>,
    release: Release,
) -> Result<(), Unreadable> {
    let from = layout.release();
    if release >= from {
        return Ok(());
    }
    if release < Release::V2_3 || !is_known(&from.to_string()) {
        return Err(Unreadable::Release { from, to: release });
    }
    let mut found: Option<(String, Feature)> = None;
    let mut count = 0;
    for (raw, value) in pairs {
        let raw = raw.as_ref();
        let value = value.as_ref();
        let Ok(key) = Key::parse(&layout.roots, raw) else { continue };
        let unreadable = features(&key, value).into_iter().find(|feature| feature.since().is_none_or(|r| r > release));
        if let Some(feature) = unreadable {
            count += 1;
            found.get_or_insert_with(|| (String::from_utf8_lossy(raw).into_owned(), feature));
        }
    }
    match found {
        None => Ok(()),
        Some((first, feature)) => Err(Unreadable::Keys { release, first, feature, count }),
    }
}

/// The features that a key and its value require, the most informative one first.
fn features(key: &Key, value: &[u8]) -> Vec<Feature> {
    if !needs_downgrade_check(key) {
        return Vec::new();
    }
    let mut features = match Value::decode(key, value) {
        Ok(Value::Segment(segment)) => of_segment(&segment),
        Ok(Value::Logs(logs)) if !matches!(logs.format.as_str(), "" | "parquet") => vec![Feature::LogFormat],
        Ok(Value::SegmentIndex(index)) if index.index_store_path_version != 0 => vec![Feature::IndexPath],
        Ok(Value::Field(field)) => of_field(&field, value),
        Ok(Value::Collection(collection)) => of_schema(&collection.schema.unwrap_or_default()),
        Ok(Value::Opaque) if matches!(key, Key::StructField(..)) => {
            StructArrayField::decode(value).iter().flat_map(|array| &array.fields).filter_map(of_elements).collect()
        }
        Ok(Value::Opaque) => of_function(key, value),
        Ok(_) => Vec::new(),
        Err(_) => vec![Feature::BadValue],
    };
    features.push(Feature::Class(key.class(), generation_of_key(key).release()));
    features
}

fn of_segment(segment: &proto::SegmentInfo) -> Vec<Feature> {
    let mut features = vec![Feature::StorageVersion(segment.storage_version)];
    features.extend((!segment.manifest_path.is_empty()).then_some(Feature::Manifest));
    features.extend(segment.json_key_stats.values().map(|json| Feature::JsonIndex(json.data_format)));
    features.extend((!segment.text_stats_logs.is_empty()).then_some(Feature::TextIndex));
    let is_level_zero = SegmentLevel::from_number(segment.level) == SegmentLevel::L0;
    features.extend(is_level_zero.then_some(Feature::LevelZero));
    features
}

fn of_field(field: &proto::FieldSchema, value: &[u8]) -> Vec<Feature> {
    const DEFAULT_VALUE: u32 = 11;
    const NULLABLE: u32 = 15;

    let mut features = vec![Feature::FieldType(field.data_type)];
    if read_number(value, NULLABLE) != 0 || has_field(value, DEFAULT_VALUE) {
        features.push(if is_vector_type(field.data_type) { Feature::NullableVector } else { Feature::OptionalField });
    }
    features.extend(FieldSchema::decode(value).iter().filter_map(of_elements));
    features
}

fn of_elements(field: &FieldSchema) -> Option<Feature> {
    field.has_listed_elements().then_some(Feature::ArrayElements)
}

/// Before 2.3, fields were part of the collection's schema.
fn of_schema(schema: &proto::CollectionSchema) -> Vec<Feature> {
    let external = (!schema.external_source.is_empty()).then_some(Feature::ExternalCollection);
    external.into_iter().chain(schema.fields.iter().map(|field| Feature::FieldType(field.data_type))).collect()
}

fn of_function(key: &Key, value: &[u8]) -> Vec<Feature> {
    if !matches!(key, Key::Function(..)) || value == TOMBSTONE {
        return Vec::new();
    }
    let function = message::<proto::FunctionSchema>(key, value);
    vec![function.map_or(Feature::BadValue, |function| Feature::FunctionType(function.r#type))]
}

/// Whether the key is restored and holds a current value; no release needs historical values.
fn needs_downgrade_check(key: &Key) -> bool {
    !matches!(
        key,
        Key::History(..)
            | Key::Release
            | Key::Session(_)
            | Key::Snapshot(..)
            | Key::SnapshotWork(..)
            | Key::ExportTask(..)
            | Key::ImportWork(..)
            | Key::Wal(..)
            | Key::Replication(_)
            | Key::BroadcastTask(_)
            | Key::LoadTarget(_)
            | Key::Woodpecker(_)
    )
}

impl Feature {
    /// The first release that supports the feature, or `None` if unknown.
    fn since(self) -> Option<Release> {
        match self {
            Feature::Class(_, since) => Some(since),
            Feature::StorageVersion(0 | 1) => Some(Release::V2_3),
            Feature::StorageVersion(2) => Some(Release::V2_6),
            Feature::StorageVersion(3) => Some(Release::V3_0),
            Feature::Manifest
            | Feature::LogFormat
            | Feature::IndexPath
            | Feature::ExternalCollection
            | Feature::ArrayElements
            | Feature::NullableVector => Some(Release::V3_0),
            Feature::LevelZero => Some(Release::V2_4),
            Feature::TextIndex | Feature::JsonIndex(0 | 1) | Feature::OptionalField => Some(Release::V2_5),
            // Milvus 2.6 falls back to the raw JSON if it does not know the format.
            Feature::JsonIndex(_) => Some(Release::V2_6),
            Feature::FieldType(number) => since_of_type(number),
            Feature::FunctionType(1) => Some(Release::V2_5),
            Feature::FunctionType(2 | 3) => Some(Release::V2_6),
            Feature::FunctionType(4 | 5) => Some(Release::V3_0),
            Feature::StorageVersion(_) | Feature::FunctionType(_) | Feature::BadValue => None,
        }
    }
}

/// The first release that supports the field type.
fn since_of_type(number: i32) -> Option<Release> {
    match number {
        // Numbers, strings, arrays, JSON, binary and float vectors.
        1..=5 | 10 | 11 | 20..=23 | 100 | 101 => Some(Release::V2_3),
        // Float16, BFloat16 and sparse vectors.
        102..=104 => Some(Release::V2_4),
        // Geometry, timestamps, int8 vectors, arrays of structs.
        24 | 26 | 105 | 106 | 200 | 201 => Some(Release::V2_6),
        // Large text, molecules.
        25 | 27 => Some(Release::V3_0),
        _ => None,
    }
}

impl fmt::Display for Feature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Feature::Class(class, since) => write!(f, "a key of a class ({class}) that was introduced in {since}"),
            Feature::StorageVersion(version) => write!(f, "a segment of storage version {version}"),
            Feature::Manifest => f.write_str("a segment whose files are listed by a manifest"),
            Feature::LevelZero => f.write_str("a segment of deletes (level zero)"),
            Feature::TextIndex => f.write_str("a segment with a text index"),
            Feature::JsonIndex(format) => write!(f, "a segment with a JSON index of format {format}"),
            Feature::LogFormat => f.write_str("logs in another file format than Parquet"),
            Feature::IndexPath => f.write_str("an index below index_v1/"),
            Feature::FieldType(25) => f.write_str("a field of type Text (25)"),
            Feature::FieldType(27) => f.write_str("a field of type Mol (27)"),
            Feature::FieldType(number) => write!(f, "a field of type {number}"),
            Feature::OptionalField => f.write_str("a field that is nullable or has a default value"),
            Feature::ArrayElements => f.write_str("an array with null elements, or an array of arrays"),
            Feature::NullableVector => f.write_str("a nullable vector field"),
            Feature::FunctionType(number) => write!(f, "a function of type {number}"),
            Feature::ExternalCollection => f.write_str("an external collection"),
            Feature::BadValue => f.write_str("a value that cannot be parsed"),
        }
    }
}
