//! The web console, and the JSON API that it and scripts use.
//!
//! ```text
//! browser ─▶ server: assets ─▶ access: host, origin, token ─▶ api
//!                                                              ├─▶ archive: catalog and events, followed in the background
//!                                                              ├─▶ cluster: samples of the last hour
//!                                                              ├─▶ moment: keys of the source or the archive, read per request
//!                                                              ├─▶ trends: RPO and size over time, kept in a file
//!                                                              ├─▶ actions: planned first, then run one at a time
//!                                                              └─▶ the monitor's alarms, and the agent's jobs
//! ```
//! It runs on threads of its own, so that no page delays the backup. It never changes keys of the source: it shows the
//! commands that do. The pages are in `web/`, the API's definition is `openapi.yaml`.
//!
//! A new route goes to `api/` and to `openapi.yaml`, and a new file of the pages to `assets.rs`.

mod access;
mod actions;
mod api;
mod archive;
mod assets;
mod cluster;
mod commands;
mod events;
mod inspector;
mod limits;
mod moment;
mod protection;
mod ranges;
mod server;
mod trends;

pub use self::access::TOKEN_FILE;
pub use self::cluster::{ClusterView, Finding, Histogram, Inspector, MemberView};
pub use self::inspector::inspector;
pub use self::server::{Console, Setup};
