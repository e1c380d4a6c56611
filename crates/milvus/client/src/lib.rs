//! A client of a running Milvus.
//!
//! [`Milvus`] calls the public gRPC API, and repeats only what is safe to repeat. [`rest`] has the calls that gRPC lacks, and
//! [`management`] reads what neither shows. Milvus gives many reasons only in words; [`reason`] alone reads those sentences.

mod collections;
pub mod dynamic_field;
mod error;
pub mod flush;
pub mod grants;
pub mod http;
pub mod limits;
pub mod management;
pub mod milvus;
pub mod queries;
pub mod rbac;
pub mod reason;
pub mod rest;
pub mod rows;
pub mod schema;
pub mod search;
mod settings;

pub use self::error::{Error, ErrorKind, Result};
pub use self::milvus::{Milvus, Version};
pub use self::settings::{MilvusSettings, Tls};

/// Builds a request that names a collection and its database. Fields that are not given have their defaults.
#[macro_export]
macro_rules! request {
    ($collection:expr, $kind:ident { $($field:ident $(: $value:expr)?),* $(,)? }) => {{
        #[allow(clippy::needless_update, reason = "some requests have no further fields")]
        let request = eyrie_api::milvus::$kind {
            db_name: $collection.database.clone(),
            collection_name: $collection.name.clone(),
            $($field $(: $value)?,)*
            ..Default::default()
        };
        request
    }};
}
