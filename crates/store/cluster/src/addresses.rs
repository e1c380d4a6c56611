//! Which peers a member talks to, and where.
//!
//! A member that was down has missed changes of the membership, and only the leader can tell it. That leader may be new,
//! or at a new address. So each peer announces its URLs when it connects, and is answered there.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use eyrie_state::{Member, MemberId};

use crate::roster::Standing;

/// Peers whose announced URLs are kept: more than a cluster has members.
const ANNOUNCED_MAX: usize = 16;

/// See the module.
#[derive(Debug)]
pub struct PeerAddresses {
    own: MemberId,
    members: BTreeMap<MemberId, Vec<String>>,
    /// The members that have published their client URLs.
    served: BTreeSet<MemberId>,
    removed: BTreeSet<MemberId>,
    /// The newest last.
    announced: VecDeque<(MemberId, Vec<String>)>,
}

impl PeerAddresses {
    /// For a member that knows no other yet.
    pub fn new(own: MemberId) -> Self {
        Self {
            own,
            members: BTreeMap::new(),
            served: BTreeSet::new(),
            removed: BTreeSet::new(),
            announced: VecDeque::new(),
        }
    }

    /// Adopts the applied membership.
    pub fn follow<'a>(
        &mut self,
        members: impl IntoIterator<Item = &'a Member>,
        removed: impl IntoIterator<Item = MemberId>,
    ) {
        let members: Vec<&Member> = members.into_iter().collect();
        self.served = members.iter().filter(|member| !member.client_urls.is_empty()).map(|member| member.id).collect();
        let members = members.into_iter().map(|member| (member.id, member.peer_urls.clone()));
        let before = std::mem::replace(&mut self.members, members.collect());
        self.removed = removed.into_iter().collect();
        // What the log has said about a member since is newer.
        self.announced.retain(|(id, _)| !self.removed.contains(id) && before.get(id) == self.members.get(id));
    }

    /// Notes the URLs that a peer has announced. The caller has checked that it belongs to this cluster.
    pub fn announce(&mut self, peer: MemberId, urls: &[String]) {
        if peer == self.own || urls.is_empty() || self.is_removed(peer) {
            return;
        }
        self.announced.retain(|(id, _)| *id != peer);
        if self.announced.len() == ANNOUNCED_MAX {
            self.announced.pop_front();
        }
        self.announced.push_back((peer, urls.to_vec()));
    }

    /// Whether messages to and from this peer are exchanged.
    pub fn is_peer(&self, id: MemberId) -> bool {
        id != self.own && (self.members.contains_key(&id) || self.announced.iter().any(|(peer, _)| *peer == id))
    }

    /// What the applied membership says about this member.
    pub fn standing(&self, id: MemberId) -> Standing {
        match self.members.contains_key(&id) {
            true if self.served.contains(&id) => Standing::Served,
            true => Standing::Member,
            false if self.is_removed(id) => Standing::Removed,
            false => Standing::Unknown,
        }
    }

    /// Whether this member was permanently removed.
    pub fn is_removed(&self, id: MemberId) -> bool {
        self.removed.contains(&id)
    }

    /// The URLs of all members in the applied membership, including this one.
    pub fn members(&self) -> &BTreeMap<MemberId, Vec<String>> {
        &self.members
    }

    /// All peers with their URLs: first those of the membership, then announced ones.
    pub fn peers(&self) -> BTreeMap<MemberId, Vec<String>> {
        let mut peers = self.members.clone();
        peers.remove(&self.own);
        for (id, announced) in &self.announced {
            let urls = peers.entry(*id).or_default();
            let new: Vec<String> = announced.iter().filter(|url| !urls.contains(url)).cloned().collect();
            urls.extend(new);
        }
        peers
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::member;

    #[test]
    fn announced_urls_count_until_the_log_says_more() {
        let moved = MemberId(2);
        let added = MemberId(3);
        let new_url = ["http://new".to_owned()];
        let mut addresses = PeerAddresses::new(MemberId(1));
        addresses.follow(&[member(1), member(2)], []);
        addresses.announce(moved, &new_url);
        addresses.announce(added, &member(3).peer_urls);
        assert_eq!(addresses.peers()[&moved], ["http://m2", "http://new"]);
        assert!(addresses.is_peer(added) && addresses.standing(added) == Standing::Unknown);

        addresses.follow(&[member(1), Member { peer_urls: vec!["http://newer".into()], ..member(2) }], [added]);
        addresses.announce(added, &member(3).peer_urls);
        assert_eq!(addresses.peers(), BTreeMap::from([(moved, vec!["http://newer".to_owned()])]));
    }
}
