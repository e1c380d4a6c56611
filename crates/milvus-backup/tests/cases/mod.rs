//! Tests of interruptions, invalid input, newer Milvus versions, encryption and moves.

mod incomplete;
mod invalid_input;
mod killed;
mod moved;
mod newer;
mod sealed;
