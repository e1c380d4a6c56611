//! The physical backup, mostly on recorded and invented data of Milvus.

mod agent;
mod alarms;
mod capture;
mod damaged_archive;
mod etcd_releases;
mod flush;
mod guards;
mod heal;
pub(crate) mod heavy;
mod holds;
mod immutable;
mod keys;
mod lifecycle;
mod lost_catalog;
mod maintenance;
mod manual_examples;
mod oversight;
mod ownership;
mod pack_upkeep;
pub(crate) mod replicas;
mod restore;
mod rows;
mod runbooks;
mod safe_restore;
mod take;
mod take_shards;
mod time_travel;
