//! Tests of interruptions, invalid input, newer Milvus versions, encryption and moves.

mod aliases;
mod commits;
mod conversion;
mod counts;
mod grants;
mod incomplete;
mod indexes;
mod invalid_input;
mod killed;
mod milvus_3;
mod moved;
mod newer;
mod privileges;
mod recorded;
mod replacement;
mod resumed;
mod sealed;
mod segment_lists;
mod staged;
mod storage;
mod version_3;
