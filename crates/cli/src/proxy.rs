//! `grpc-proxy` and `gateway`: the proxies of etcd, which Eyrie does not have.

/// The commands that start a proxy in etcd.
pub(crate) const COMMANDS: [&str; 2] = ["grpc-proxy", "gateway"];

/// Says what to use instead of a proxy; returns the exit code.
pub(crate) fn refuse(command: &str) -> i32 {
    eprintln!(
        "Eyrie has no `{command}`. Use one of these instead:\n\n  \
         Give the clients the addresses of all members: --endpoints=HOST1:2379,HOST2:2379,HOST3:2379\n  \
         Each client chooses a member, and switches to another if that member fails.\n\n  \
         If clients need a single address, put a TCP proxy in front of the members' client ports:\n  \
         a Kubernetes Service, or HAProxy in TCP mode.\n\n\
         See docs/clusters.md#one-address-for-all-members for an example."
    );
    2
}
