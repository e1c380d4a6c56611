//! The integration tests of this package, as one program: each further one would be compiled and linked by itself.

mod cases;
mod environment;
mod fake_milvus;
mod for_standby;
#[path = "../../formats/tests/common/format_rules.rs"]
mod format_rules;
mod logical;
mod salvage;
mod salvage_groups;
mod secondary;
mod source_backup;
mod standby;
