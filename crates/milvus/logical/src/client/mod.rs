//! Calls of Milvus's API.

mod collections;
pub(crate) mod dynamic_field;
pub mod flush;
pub(crate) mod gc;
pub mod grants;
pub(crate) mod http;
pub(crate) mod management;
pub(crate) mod milvus;
pub mod queries;
pub(crate) mod rbac;
pub(crate) mod reason;
pub(crate) mod rest;
pub mod rows;
pub(crate) mod schema;
pub mod search;

/// Builds a request that names a collection and its database. Fields that are not given have their defaults.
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
pub(crate) use request;
