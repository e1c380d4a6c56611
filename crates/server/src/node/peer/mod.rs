//! Connections to the other members.
//!
//! ```text
//! sending     raft thread ─▶ Link (a bounded queue) ─▶ stream to the peer; snapshots use separate calls
//! receiving   stream from the peer ─▶ peer server ─▶ inbox ─▶ raft thread
//! ```
//! Each member connects to every other, so there is one stream per direction. Every call begins with the cluster and
//! both members' ids; the receiver rejects a wrong one with an error that helps to find mixed-up clusters. The queue of
//! a slow peer is limited to `limits::PEER_QUEUE_BYTES_MAX`; further messages are dropped, and Raft sends them again.

mod connect;
pub(crate) mod forwarding;
mod join;
mod link;
mod member;
pub(crate) mod snapshot_receiver;
mod snapshot_sender;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use eyrie_api::peer::Hello;
use eyrie_api::peer::peer_client::PeerClient;
use eyrie_raft::Message;
use eyrie_state::Member;
use parking_lot::{Mutex, RwLock};
use tonic::transport::Channel;

pub(crate) use self::connect::removal_message;
pub(crate) use self::forwarding::{push_forwarded, push_result};
pub(crate) use self::join::{ask_members, ask_to_replace, is_bootstrapped, joined_as};
pub(crate) use self::link::Link;
pub(crate) use self::member::{from_wire, membership, to_wire};
use crate::config::EtcdRelease;
use crate::node::MemberState;
use crate::tls::PeerTls;
use crate::types::Identity;

/// Version of the protocol between members. Members with different versions reject each other.
pub(crate) const PROTOCOL: u32 = 1;
/// The error text for a removed member; tools search the log for it.
pub(crate) const REMOVED: &str = "the member has been permanently removed from the cluster";

/// The links to all peers.
pub(crate) struct Peers {
    identity: Identity,
    instance: u64,
    release: EtcdRelease,
    /// TLS for peers whose URL says https.
    tls: Option<PeerTls>,
    links: RwLock<BTreeMap<u64, Arc<Link>>>,
    removed: RwLock<BTreeSet<u64>>,
    /// The runtime for the links, once the member serves its peers. Weak, since the state contains this.
    runs_on: OnceLock<(tokio::runtime::Handle, Weak<MemberState>)>,
    /// The running tasks of the links, by member.
    running: Mutex<BTreeMap<u64, tokio::task::JoinHandle<()>>>,
}

impl Peers {
    /// Creates it without links. `instance` identifies this process.
    pub(crate) fn new(identity: Identity, instance: u64, tls: Option<PeerTls>, release: EtcdRelease) -> Self {
        Self {
            identity,
            instance,
            release,
            tls,
            links: RwLock::default(),
            removed: RwLock::default(),
            runs_on: OnceLock::new(),
            running: Mutex::default(),
        }
    }

    /// The TLS settings for peers, if configured.
    pub(crate) fn tls(&self) -> Option<PeerTls> {
        self.tls.clone()
    }

    /// The host names in the members' peer URLs.
    pub(crate) fn hosts(&self) -> Vec<String> {
        let urls = self.links().into_iter().flat_map(|link| link.urls());
        urls.filter_map(|url| url.split_once("://").map(|(_, place)| connect::host_of(place).to_owned())).collect()
    }

    /// Creates and closes links so that there is one for each of these members.
    pub(crate) fn follow(&self, members: &[Member], removed: impl IntoIterator<Item = u64>) {
        *self.removed.write() = removed.into_iter().collect();
        let others: Vec<&Member> = members.iter().filter(|member| member.id != self.identity.member).collect();
        let mut links = self.links.write();
        links.retain(|id, link| {
            let stays = others.iter().any(|member| member.id.0 == *id);
            if !stays {
                link.close();
            }
            stays
        });
        for member in others {
            match links.get(&member.id.0) {
                Some(link) => link.now_at(&member.peer_urls),
                None => {
                    links.insert(member.id.0, Arc::new(Link::new(member.id.0, member.peer_urls.clone())));
                }
            }
        }
        drop(links);
        self.start_links();
    }

    /// Runs all links, existing and future ones, on this runtime.
    pub(crate) fn run_on(&self, runtime: tokio::runtime::Handle, shared: Arc<MemberState>) {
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

    /// Whether this member was permanently removed.
    pub(crate) fn is_removed(&self, member: u64) -> bool {
        self.removed.read().contains(&member)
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
        Hello {
            protocol: PROTOCOL,
            cluster: self.identity.cluster.0,
            from: self.identity.member.0,
            to,
            version: self.release.version().into(),
            instance: self.instance,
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

/// A client for unary calls to a member.
pub(crate) fn client(shared: &MemberState, member: u64) -> Option<PeerClient<Channel>> {
    let link = shared.peers.link(member)?;
    let (runtime, _) = shared.peers.runs_on.get()?;
    // The channel's background tasks run on this runtime.
    let _entered = runtime.enter();
    Some(PeerClient::new(connect::channel(shared.peers.tls(), &link)))
}
