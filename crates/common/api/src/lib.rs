//! gRPC messages and stubs of etcd and Milvus, and an etcd client.
//!
//! The code in `generated/` is created from `proto/` by `EYRIE_BLESS=1 cargo test -p eyrie-api generated::`.
//!
//! The client repeats only reads. `Client::read_range` reads a large range in pages, `root_cause` names the cause of a failed
//! connection, and `Sites` lets a local server reject the requests of other web sites.

pub mod client;
pub mod connection;
pub mod draining_body;
pub mod listener;
pub mod sites;
pub mod sockets;
pub mod unary;

/// Declares a module with the messages and stubs of one protobuf package.
macro_rules! package {
    ($(#[$doc:meta])* $name:ident, $proto:literal) => {
        $(#[$doc])*
        #[allow(unreachable_pub, clippy::all)]
        pub mod $name {
            include!(concat!("generated/", $proto, ".rs"));
        }
    };
}

package!(
    /// Keys, values, events.
    mvccpb, "mvccpb"
);
package!(
    /// Users, roles, permissions.
    authpb, "authpb"
);
package!(
    /// The main services: KV, Watch, Lease, Cluster, Maintenance, Auth.
    etcdserverpb, "etcdserverpb"
);
package!(
    /// The lock service.
    v3lockpb, "v3lockpb"
);
package!(
    /// The election service.
    v3electionpb, "v3electionpb"
);
package!(
    /// The protocol between members.
    peer, "eyrie.peer.v1"
);
package!(
    /// The part of the Milvus API that logical backups use.
    milvus, "milvus.proto.milvus"
);
package!(
    /// Messages that a logical backup writes to Milvus's log through a replicate stream.
    milvus_log, "milvus.proto.log"
);
package!(
    /// The standard health service.
    health, "grpc.health.v1"
);

pub use etcdserverpb as pb;

/// The definitions of etcd and of gRPC health checks as an encoded `google.protobuf.FileDescriptorSet`, for reflection at run time.
pub const DESCRIPTORS: &[u8] = include_bytes!("generated/descriptors.bin");
