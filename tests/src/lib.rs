//! Black-box tests: real processes, foreign clients, real faults.
//!
//! Nothing here may look inside Eyrie. A test starts the binary, speaks to it over the wire or by its command line, injects faults,
//! and compares what it says with what upstream etcd says or with what it acknowledged before.
//!
//! ```text
//! binaries   which programs stand in which role: Eyrie (EYRIE_BIN or the built one) and upstream etcd
//! peers      the foreign programs, fetched once into the target folder
//! place      where processes run: on this host's loopback, or in a network namespace of their own
//! store      one running server: start, wait, kill, start again on the same folder
//! client     clients as processes, upstream's etcdctl among them
//! clock      the time of day
//! caller     blocking gRPC calls to one member
//! container  an image, unpacked, and containers of it
//! conversation   one script, three casts, compared word by word
//! auth       the permission matrix: every call, by everybody, in both languages
//! load       writers and watchers that record every acknowledgement, and the check that none was lost
//! net        a network of namespaces that can lose, delay, repeat and cut
//! machine    a disk and a clock that can fail, under one process
//! small_disk a file system that can be full
//! surface    the commands and flags that the help names
//! history    recorded responses and events, and the check that they are strictly serializable
//! etcd_files files as upstream etcd of any release leaves them
//! faults     clusters with one kind of injected fault each, and their recorded history
//! crashpoint     a process killed at the Nth system call that changes files
//! milvus     a real Milvus on a store
//! fake_milvus    its API alone, with the collections that a test gives it
//! recorded_milvus    the keys and objects of a stopped one
//! records    records of an archive, written from the description of their format
//! revisions  the revisions of a recording, repeated in a store
//! small_milvus   a few keys and objects like those of Milvus, with a backup configuration
//! rocksmq    a message queue that the real RocksDB writes
//! large_milvus   the keys and a computed bucket of a Milvus with millions of objects
//! lifecycle  random histories of a backup, checked against a model
//! files      the content of a folder, and the commands of a page
//! open_calls calls of every kind that wait, and how each ends
//! watching   one watch stream, of which every answer is seen
//! moto       an S3 server
//! minio      a real MinIO
//! runbook    a machine on which the pages of docs/runbooks are followed from their text
//! examples   the examples of a page, run as they are printed
//! installed_agent    the agent that `init` starts in the background
//! ```

pub mod auth;
pub mod backup;
pub mod binaries;
pub mod broker;
pub mod caller;
pub mod certificates;
pub mod client;
pub mod clock;
pub mod cluster;
pub mod container;
pub mod conversation;
pub mod etcd_files;
pub mod examples;
pub mod fake_milvus;
pub mod faults;
pub mod file_traffic;
pub mod files;
pub mod history;
pub mod installed_agent;
pub mod large_milvus;
pub mod lifecycle;
pub mod load;
pub mod machine;
pub mod milvus;
pub mod minio;
pub mod moto;
pub mod net;
pub mod open_calls;
pub mod place;
pub mod recorded_milvus;
pub mod records;
pub mod retention_relay;
pub mod revisions;
pub mod rocksmq;
pub mod runbook;
pub mod small_disk;
pub mod small_milvus;
pub mod store;
pub mod surface;
pub mod verdict;
pub mod watching;

pub use eyrie_test_support::{distance, invented_milvus, object_servers, ports};

pub use eyrie_test_support::peers;
