//! The collections of every Milvus instance in a key space, updated with each change.
