//! Calls of Milvus's API.

pub(crate) mod dynamic_field;
pub mod flush;
pub(crate) mod gc;
pub mod grants;
pub(crate) mod http;
pub(crate) mod management;
pub(crate) mod milvus;
pub mod queries;
pub(crate) mod rbac;
pub(crate) mod rest;
pub mod rows;
pub(crate) mod schema;
pub mod search;
