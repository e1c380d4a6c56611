//! Random histories of a backup, checked against a model.
//!
//! A history is a list of steps, generated from a seed. It uses only the program's command line, its HTTP pages and the
//! files of bucket and archive. `docs/dev/testing.md` lists the invariants and the variables.
//!
//! ```text
//! campaign      runs many histories at once, and shrinks those that fail
//! steps         the kinds of steps, their names, and the generator
//! world         one installation, and what the test knows about it
//!   milvus_steps, rows, source_steps                            what Milvus and its store do
//!   backup_steps, archive_steps, archive_losses, expiry, keys   what happens to the backup
//!   alarm_steps                                                 risks, the receiver, Milvus's login, failing jobs
//!   judges                                                      compares all that give a verdict
//!   oracle, verdict, probe, pages, reachable, foreign_files     check the invariants
//!   holds, replica                                              hold points, and copy the archive between steps
//! model         the true keys and objects of every revision
//! source, queue, storage      the store and Milvus's bucket, Milvus's queue, and the archive's files
//! program       runs the program, and records its commands
//! listing, snapshot_file      read the output of `list` and of `restore`
//! ```

mod alarm_steps;
mod archive_losses;
mod archive_steps;
mod backup_steps;
mod campaign;
mod expiry;
mod foreign_files;
mod holds;
mod judges;
mod keys;
mod listing;
mod milvus_steps;
mod model;
mod oracle;
mod pages;
mod probe;
mod program;
mod queue;
mod reachable;
mod replica;
mod rows;
mod snapshot_file;
mod source;
mod source_steps;
mod steps;
mod storage;
mod verdict;
mod violation;
mod world;

pub use campaign::Campaign;
