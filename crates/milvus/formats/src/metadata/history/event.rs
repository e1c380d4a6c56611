//! A change in Milvus, and its description.

use std::fmt;

use serde::{Serialize, Serializer};

use crate::ids::CollectionId;
use crate::restore_names::{target_of_replaced, target_of_temporary};

/// Declares an enum whose variants have a name in filters, JSON and text.
macro_rules! named {
    ($(#[$doc:meta])* $name:ident { $($variant:ident = $word:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
        pub enum $name {
            $(#[doc = $word] #[serde(rename = $word)] $variant,)*
        }

        impl $name {
            /// The names of all variants.
            pub const NAMES: &[&str] = &[$($word),*];

            /// The name in filters, JSON and text.
            pub fn name(self) -> &'static str {
                Self::NAMES[self as usize]
            }
        }
    };
}

named! {
    /// What changed.
    Subject {
        Database = "database",
        Collection = "collection",
        Field = "field",
        Partition = "partition",
        Index = "index",
        Alias = "alias",
        User = "user",
        Role = "role",
        Grant = "grant",
        Rows = "rows",
    }
}

named! {
    /// How it changed. `changed` is the net change of rows between two states.
    Action {
        Created = "created",
        Altered = "altered",
        Dropped = "dropped",
        Loaded = "loaded",
        Released = "released",
        Flushed = "flushed",
        Compacted = "compacted",
        Deleted = "deleted",
        Changed = "changed",
        Inserted = "inserted",
        Upserted = "upserted",
        Restored = "restored",
        Truncated = "truncated",
    }
}

/// A change in one Milvus.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct MilvusEvent {
    /// The `etcd.rootPath` of the Milvus.
    pub root: String,
    /// What changed.
    pub kind: Subject,
    /// How it changed.
    pub action: Action,
    /// The name of what changed; for rows, that of their collection.
    pub name: String,
    /// The database of the collection.
    pub database: Option<String>,
    /// The collection that changed, or that the subject belongs to.
    pub collection: Option<String>,
    /// The collection's ID, which stays when it is renamed.
    #[serde(serialize_with = "as_text")]
    pub collection_id: Option<CollectionId>,
    /// The number of rows affected.
    pub rows: Option<i64>,
    /// Details, such as changed properties. Never contains a password hash.
    pub detail: String,
    /// For a change that took several revisions: the first of them.
    #[serde(skip)]
    pub first_revision: Option<i64>,
    /// Whether Milvus has recorded where the change begins. Otherwise `first_revision` is inferred, and writes may follow it.
    #[serde(skip)]
    pub is_task: bool,
    /// For a drop: whether Milvus has dropped indexes or segments since `first_revision`.
    #[serde(skip)]
    pub has_earlier_removals: bool,
    /// The collection's name before this change, if that was another.
    #[serde(skip)]
    pub renamed_from: Option<String>,
    /// For a privilege: the object that it is on, such as `database.collection`.
    #[serde(skip)]
    pub granted_on: Option<String>,
    /// For a drop: whether the only doubt about `rows` is that unflushed ones are not counted.
    #[serde(skip)]
    pub is_uncounted: bool,
}

impl MilvusEvent {
    /// Whether a collection or a partition has lost all its rows, by a drop or a truncate.
    #[must_use]
    pub fn is_removal(&self) -> bool {
        matches!(self.kind, Subject::Collection | Subject::Partition)
            && matches!(self.action, Action::Dropped | Action::Truncated)
    }

    /// Whether the event concerns a collection that a restore has put beside the one in service.
    #[must_use]
    pub fn is_of_leftover(&self) -> bool {
        self.collection.as_deref().and_then(|name| target_of_replaced(name).or(target_of_temporary(name))).is_some()
    }

    /// Whether the event concerns a collection, given as `name`, `database.name` or ID.
    pub fn is_of(&self, wanted: &str) -> bool {
        let (Some(database), Some(name), Some(id)) = (&self.database, &self.collection, self.collection_id) else {
            return false;
        };
        wanted == name || wanted == format!("{database}.{name}") || wanted.parse() == Ok(id.0)
    }
}

impl fmt::Display for MilvusEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let collection = self.collection.as_ref().map(|name| match self.database.as_deref() {
            None | Some("default") => format!("`{name}`"),
            Some(database) => format!("`{database}.{name}`"),
        });
        let kind = self.kind.name();
        let action = self.action.name();
        let name = &self.name;
        let mut rows = self.rows.map(|rows| format!("{} {}", grouped(rows), if rows == 1 { "row" } else { "rows" }));
        match (self.kind, collection) {
            (Subject::Rows, Some(collection)) if self.action == Action::Changed => {
                return write!(f, "rows of {collection} changed: {}", self.detail);
            }
            (Subject::Rows, Some(collection)) => {
                write!(f, "{} {action} in {collection}", rows.take().unwrap_or_default())?;
            }
            (Subject::Collection, Some(collection)) => write!(f, "collection {collection} {action}")?,
            (Subject::Grant, _) if self.action == Action::Dropped => write!(f, "{name} revoked")?,
            (Subject::Grant, _) => write!(f, "{name} granted")?,
            (_, Some(collection)) => write!(f, "{kind} `{name}` of {collection} {action}")?,
            (_, None) => write!(f, "{kind} `{name}` {action}")?,
        }
        match (rows, self.detail.as_str()) {
            _ if self.is_uncounted && self.rows == Some(0) => {
                write!(f, " (number of rows unknown: none were flushed)")
            }
            (None, "") => Ok(()),
            (None, detail) => write!(f, " ({detail})"),
            (Some(rows), "") => write!(f, " ({rows})"),
            (Some(rows), detail) => write!(f, " ({rows}; {detail})"),
        }
    }
}

/// Formats a number with thousands separators: `3,000,000`.
pub fn grouped(number: impl Into<i128>) -> String {
    let number = number.into();
    let mut text = number.to_string();
    let first_digit = usize::from(number < 0);
    let mut at = text.len();
    while at > first_digit + 3 {
        at -= 3;
        text.insert(at, ',');
    }
    text
}

/// IDs are text in JSON, because they exceed the 53 bits that many readers keep of a number.
fn as_text<S: Serializer>(id: &Option<CollectionId>, to: S) -> Result<S::Ok, S::Error> {
    id.map(|id| id.to_string()).serialize(to)
}
