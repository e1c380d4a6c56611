//! What a member without data logs while it waits.

use eyrie_cluster::auto::start::Reason;
use eyrie_state::{Member, MemberId};

const WITHOUT_ARCHIVE: &str = "To begin with an empty store instead, unset --backup-config-file (in the chart: \
                               store.checkArchive=false)";

/// `errors` has a text for each of the `others`; `archive` says what the archive has, or why it cannot be read.
pub(super) fn describe(reason: Reason, others: &[Member], errors: &[String], archive: &str) -> String {
    let name = |peer: usize| &others[peer].name;
    match reason {
        Reason::NoLeader => "the cluster has data, but no leader that could add this member. Start the other members \
                             with their data. If a majority has lost its data, restart the member with the longest log \
                             once with --force-new-cluster (docs/clusters.md, Without a majority). This member then \
                             joins"
            .into(),
        Reason::TwoClusters => {
            "the listed members run in two different clusters, or in a cluster that was created twice (two foundings). \
             Stop the members that do not have your data, or correct --initial-cluster"
                .into()
        }
        Reason::PeerHasData(peer) => format!(
            "{} has data, or knows that data exists, but does not run in a cluster yet. If you are restoring, restore \
             a majority of the members from the same backup. This member then joins",
            name(peer)
        ),
        Reason::ClusterIsDown => "the cluster has run before, and none of its members responds. Start them with their \
                                  data, or restore a backup. To begin with an empty store instead, restart all members \
                                  with empty data directories and --initial-cluster-state=new"
            .into(),
        Reason::ArchiveHasData => format!(
            "no member with data responds, but {archive}. On an empty store, Milvus would delete its objects. Mount the \
             members' volumes, or stop the members and restore: {}. {WITHOUT_ARCHIVE}",
            eyrie_text::command_name!("restore")
        ),
        Reason::ArchiveUnknown => format!(
            "no member with data responds, and the archive, which may have a backup, cannot be read: {archive}. \
             {WITHOUT_ARCHIVE}"
        ),
        Reason::PeerUnavailable(peer) => format!(
            "a new cluster is created only if all members in --initial-cluster report that they are empty, and {} has \
             not reported that ({}). Start that member, or read its log",
            name(peer),
            errors[peer]
        ),
        Reason::OtherList(peer) => format!(
            "{} has a different --initial-cluster or --initial-cluster-token. Start all members with the same values",
            name(peer)
        ),
        Reason::FoundingWithout(peer) => format!(
            "{} has begun to create the cluster with an earlier data directory of this member. Start the other \
             members. This member joins when they have created the cluster",
            name(peer)
        ),
    }
}

/// No peer has accepted the request to join.
pub(super) fn describe_refusals(refusals: &[String], own: &Member, replaces: Option<MemberId>) -> String {
    let remove = replaces.map(|id| format!("etcdctl member remove {:x}, then ", id.0)).unwrap_or_default();
    format!(
        "the leader has not added this member yet ({}). If the leader runs an earlier release, or without \
         --auto-membership, run: {remove}etcdctl member add {} --learner --peer-urls={}; this member then joins",
        refusals.join("; "),
        own.name,
        own.peer_urls.join(",")
    )
}
