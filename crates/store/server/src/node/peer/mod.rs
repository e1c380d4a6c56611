//! Connections to the other members.
//!
//! ```text
//! sending     raft thread ─▶ Link (a bounded queue) ─▶ stream to the peer; snapshots use separate calls
//! receiving   stream from the peer ─▶ peer server ─▶ inbox ─▶ raft thread
//! ```
//! Each member connects to every other, so there is one stream per direction. Every call begins with the cluster, both
//! members' ids and the marks of their data directories; the receiver rejects a wrong one with an error that helps to find
//! mixed-up clusters. The queue of a slow peer is limited; further messages are dropped, and Raft sends them again.

mod connect;
pub(crate) mod forwarding;
mod introduction;
mod join;
mod link;
mod member;
mod other_store;
mod probe;
pub(crate) mod rival;
pub(crate) mod roster;
pub(crate) mod snapshot_receiver;
mod snapshot_sender;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use eyrie_api::peer::Hello;
use eyrie_api::peer::peer_client::PeerClient;
use eyrie_cluster::roster::Standing;
use eyrie_cluster::{PeerAddresses, Roster};
use eyrie_raft::Message;
use eyrie_state::{Member, MemberId};
use parking_lot::{Mutex, RwLock};
use tonic::transport::Channel;

pub(crate) use self::connect::{Dialer, removal_message};
pub(crate) use self::forwarding::{push_forwarded, push_result};
pub(crate) use self::introduction::{answer_of, lost_data_message};
pub(crate) use self::join::{ask_members, ask_to_replace, joined_as};
pub(crate) use self::link::Link;
pub(crate) use self::member::{from_wire, membership, to_wire};
pub(crate) use self::probe::{no_data_status, probe};
pub(crate) use self::roster::StoredRoster;
use crate::config::EtcdRelease;
use crate::log_warn;
use crate::node::MemberState;
use crate::tls::PeerTls;
use crate::types::Identity;

/// Version of the protocol between members. Members with different versions reject each other.
pub(crate) const PROTOCOL: u32 = 1;
/// The error text for a removed member; tools search the log for it.
pub(crate) const REMOVED: &str = "the member has been permanently removed from the cluster";
/// Why a connection is rejected while a member joins. It follows the ID of that member.
pub(crate) const NOT_ADMITTED: &str = "has a new data directory and does not vote yet";

/// The links to all peers.
pub(crate) struct Peers {
    identity: Identity,
    instance: u64,
    release: EtcdRelease,
    pub(crate) dialer: Dialer,
    pub(crate) roster: Arc<StoredRoster>,
    addresses: RwLock<PeerAddresses>,
    links: RwLock<BTreeMap<u64, Arc<Link>>>,
    /// The runtime for the links, once the member serves its peers. Weak, since the state contains this.
    runs_on: OnceLock<(tokio::runtime::Handle, Weak<MemberState>)>,
    /// The running tasks of the links, by member.
    running: Mutex<BTreeMap<u64, tokio::task::JoinHandle<()>>>,
}

impl Peers {
    /// Creates it without links. `instance` identifies this process.
    pub(crate) fn new(
        identity: Identity,
        instance: u64,
        dialer: Dialer,
        roster: StoredRoster,
        release: EtcdRelease,
    ) -> Self {
        Self {
            identity,
            instance,
            release,
            dialer,
            roster: Arc::new(roster),
            addresses: RwLock::new(PeerAddresses::new(identity.member)),
            links: RwLock::default(),
            runs_on: OnceLock::new(),
            running: Mutex::default(),
        }
    }

    /// The TLS settings for peers, if configured.
    pub(crate) fn tls(&self) -> Option<PeerTls> {
        self.dialer.tls.clone()
    }

    /// The host names in the members' peer URLs.
    pub(crate) fn hosts(&self) -> Vec<String> {
        self.links().into_iter().flat_map(|link| hosts_of(&link.urls())).collect()
    }

    /// Adopts the applied membership, and stores its addresses for a repair. May wait for the disk.
    pub(crate) fn follow(&self, members: &[Member], removed: Vec<MemberId>) {
        self.change_addresses(|addresses| addresses.follow(members, removed));

        let urls = members.iter().map(|member| (member.id.0, member.peer_urls.clone())).collect();
        if self.roster.note_members(urls)
            && let Err(error) = self.roster.update(|roster| roster.forget_removed(|id| self.is_removed(id.0)))
        {
            log_warn!("cannot store the addresses of the members; will retry", "error" = &error.to_string());
        }
    }

    /// A peer of this cluster has connected, and announced its URLs.
    pub(crate) fn announce(&self, peer: MemberId, urls: &[String]) {
        self.change_addresses(|addresses| addresses.announce(peer, urls));
    }

    /// Creates and closes links so that there is one for each peer after this change.
    fn change_addresses(&self, change: impl FnOnce(&mut PeerAddresses)) {
        let mut addresses = self.addresses.write();
        change(&mut addresses);
        let peers = addresses.peers();

        let mut links = self.links.write();
        for (_, link) in links.extract_if(.., |id, _| !peers.contains_key(&MemberId(*id))) {
            link.close();
        }
        for (id, urls) in peers {
            links.entry(id.0).or_insert_with(|| Arc::new(Link::new(id.0, urls.clone()))).now_at(&urls);
        }
        drop((links, addresses));
        self.start_links();
    }

    /// Runs all links, existing and future ones, on this runtime.
    pub(crate) fn run_on(&self, runtime: tokio::runtime::Handle, shared: Arc<MemberState>) {
        if !self.roster.is_admitted() {
            runtime.spawn(introduction::introduce(shared.clone()));
        }
        let _ = self.runs_on.set((runtime, Arc::downgrade(&shared)));
        self.start_links();
    }

    fn start_links(&self) {
        let Some((runtime, shared)) = self.runs_on.get() else { return };
        let Some(shared) = shared.upgrade() else { return };
        let links = self.links.read();
        let mut running = self.running.lock();
        running.retain(|id, task| links.contains_key(id) && !task.is_finished());
        for (id, link) in &*links {
            running.entry(*id).or_insert_with(|| runtime.spawn(connect::keep_connected(shared.clone(), link.clone())));
        }
    }

    /// The link to a member.
    pub(crate) fn link(&self, member: u64) -> Option<Arc<Link>> {
        self.links.read().get(&member).cloned()
    }

    /// What the applied membership says about a peer.
    pub(crate) fn standing(&self, member: u64) -> Standing {
        self.addresses.read().standing(MemberId(member))
    }

    /// Whether this member was permanently removed.
    pub(crate) fn is_removed(&self, member: u64) -> bool {
        self.addresses.read().is_removed(MemberId(member))
    }

    /// Queues messages. Returns the members for which one was dropped.
    pub(crate) fn send(&self, messages: Vec<Message>) -> Vec<u64> {
        let mut lost = Vec::new();
        let links = self.links.read();
        for message in messages {
            let to = message.to();
            let Some(link) = links.get(&to) else { continue };
            let sent =
                if message.is_snapshot() { self.send_snapshot(link, message) } else { link.send_message(&message) };
            if !sent && !lost.contains(&to) {
                lost.push(to);
            }
        }
        lost
    }

    fn send_snapshot(&self, link: &Arc<Link>, message: Message) -> bool {
        let Some((runtime, shared)) = self.runs_on.get() else { return false };
        let Some(shared) = shared.upgrade() else { return false };
        runtime.spawn(snapshot_sender::send(shared.clone(), link.clone(), message));
        true
    }

    /// The header of every call to `to`.
    pub(crate) fn hello(&self, to: u64) -> Hello {
        let peer_urls = self.addresses.read().members().get(&self.identity.member).cloned().unwrap_or_default();
        Hello {
            protocol: PROTOCOL,
            cluster: self.identity.cluster.0,
            from: self.identity.member.0,
            to,
            version: self.release.version().into(),
            instance: self.instance,
            roster: self.roster.shown().as_ref().map(roster::to_wire),
            peer_urls,
        }
    }

    /// How long this member has been connected; `Duration::MAX` for the local one.
    pub(crate) fn connected_for(&self, member: u64) -> Option<Duration> {
        if member == self.identity.member.0 {
            return Some(Duration::MAX);
        }
        self.link(member)?.connected_for()
    }

    /// All links.
    pub(crate) fn links(&self) -> Vec<Arc<Link>> {
        self.links.read().values().cloned().collect()
    }
}

/// The host names in these peer URLs.
pub(crate) fn hosts_of(urls: &[String]) -> Vec<String> {
    urls.iter().filter_map(|url| url.split_once("://").map(|(_, place)| connect::host_of(place).to_owned())).collect()
}

/// Changes the roster durably, without blocking the thread that serves peers.
///
/// # Errors
/// It cannot be stored, and is unchanged.
pub(crate) async fn update_roster<R: Send + 'static>(
    shared: &Arc<MemberState>,
    change: impl Fn(&mut Roster) -> R + Send + 'static,
) -> Result<R, eyrie_disk::Error> {
    if let Some(result) = shared.peers.roster.unchanged_by(&change) {
        return Ok(result);
    }
    // Not the member's state: a write that hangs must not keep its tables open after it has stopped.
    let roster = shared.peers.roster.clone();
    let updated = tokio::task::spawn_blocking(move || roster.update(change)).await;
    updated.unwrap_or_else(|error| Err(std::io::Error::other(error).into()))
}

/// A client for unary calls to a member.
pub(crate) fn client(shared: &MemberState, member: u64) -> Option<PeerClient<Channel>> {
    let link = shared.peers.link(member)?;
    let (runtime, _) = shared.peers.runs_on.get()?;
    // The channel's background tasks run on this runtime.
    let _entered = runtime.enter();
    Some(PeerClient::new(shared.peers.dialer.channel(&link)))
}
