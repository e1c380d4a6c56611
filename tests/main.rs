//! The black-box tests that need peers, namespaces or much time, as one program: each further one would be linked by itself.

mod backup;
mod cli;
mod deployment;
mod milvus;
mod released;
mod store;
