//! Single decisions. `eyrie_sim::run_auto_membership` runs them together, with faults.

use eyrie_state::{ClusterId, Member, MemberId};

use super::changes::{JoinRefusal, JoinRequest, next_join_step, surplus};
use super::start::{Archive, EmptyMember, Probe, Reason, Start, is_obsolete};
use crate::Roster;
use crate::admission::Answer;
use crate::replacement::Step;
use crate::roster::{FIRST_DATA, Mark, Stage};
use crate::testing::{cluster_of, member};

const CLUSTER: ClusterId = ClusterId(9);
const EMPTY: Probe = Probe::Empty(CLUSTER);

fn third() -> EmptyMember {
    EmptyMember { own: member(3), cluster: CLUSTER, archive: Archive::Empty, knows_of_cluster: false }
}

fn new_disk(id: u64, mark: u64) -> Roster {
    Roster::first(MemberId(id), Mark(mark), &cluster_of(3), &[])
}

/// The roster of a member that has founded the cluster with these marks.
fn admitted(id: u64, founders: &[(u64, u64)]) -> Roster {
    let mut roster = Roster { stage: Stage::Admitted, ..new_disk(id, id * 10) };
    roster.founders.extend(founders.iter().map(|(id, mark)| (MemberId(*id), Mark(*mark))));
    roster
}

fn store(roster: Roster, has_leader: bool, has_removed_caller: bool) -> Probe {
    let members = (1..=3).map(member).collect();
    let answer =
        Answer { cluster: CLUSTER, from: roster.own, roster: Some(roster), members, applied: 3, has_removed_caller };
    Probe::Store { answer: Box::new(answer), has_leader }
}

#[test]
fn a_cluster_is_founded_only_if_everything_is_known_to_be_empty() {
    let wait = Start::Wait;
    assert_eq!(third().decide(&[EMPTY, store(new_disk(2, 20), false, false)]), Start::Found);
    assert_eq!(third().decide(&[EMPTY, Probe::Unavailable]), wait(Reason::PeerUnavailable(1)));
    assert_eq!(third().decide(&[Probe::Empty(ClusterId(8)), EMPTY]), wait(Reason::OtherList(0)));

    let mut restored = new_disk(2, 20);
    restored.founders.insert(FIRST_DATA, Mark(77));
    assert_eq!(third().decide(&[EMPTY, store(restored, false, false)]), wait(Reason::PeerHasData(1)));

    for (archive, reason) in [(Archive::HasData, Reason::ArchiveHasData), (Archive::Unknown, Reason::ArchiveUnknown)] {
        let mut member = EmptyMember { archive, ..third() };
        assert_eq!((member.decide(&[EMPTY, EMPTY]), member.offer()), (wait(reason), None));
    }
}

#[test]
fn a_member_that_has_seen_the_cluster_founds_no_other() {
    let mut member = third();
    assert_eq!(member.decide(&[store(admitted(1, &[(3, 30)]), false, false), EMPTY]), Start::Wait(Reason::NoLeader));
    assert_eq!((member.decide(&[EMPTY, EMPTY]), member.offer()), (Start::Wait(Reason::ClusterIsDown), None));
}

#[test]
fn a_used_id_is_replaced_and_an_unused_one_is_taken() {
    let used = store(admitted(1, &[(3, 30)]), true, false);
    let join = Start::Join { cluster: CLUSTER, replaces: Some(MemberId(3)) };
    assert_eq!(third().decide(&[used.clone(), Probe::Unavailable]), join);
    let unused = store(admitted(1, &[(2, 20)]), false, false);
    assert!(matches!(third().decide(&[unused, EMPTY]), Start::Take { member: MemberId(3), .. }));

    let other_founding = store(admitted(2, &[(3, 31)]), true, false);
    assert_eq!(third().decide(&[used, other_founding]), Start::Wait(Reason::TwoClusters));
}

#[test]
fn only_data_that_its_own_working_cluster_has_removed_is_obsolete() {
    let own = admitted(3, &[(1, 10)]);
    let peer = admitted(1, &[(3, 30)]);
    assert!(is_obsolete(&own, CLUSTER, &[store(peer.clone(), true, true)]));
    assert!(!is_obsolete(&own, CLUSTER, &[store(peer.clone(), true, false)]), "still a member");
    assert!(!is_obsolete(&own, CLUSTER, &[store(peer.clone(), false, true)]), "no leader");
    assert!(!is_obsolete(&own, ClusterId(8), &[store(peer.clone(), true, true)]), "another cluster");
    assert!(!is_obsolete(&own, CLUSTER, &[store(admitted(1, &[(3, 31)]), true, true)]), "another founding");

    let mut restored = new_disk(3, 31);
    restored.founders.insert(FIRST_DATA, Mark(77));
    assert!(!is_obsolete(&restored, CLUSTER, &[store(peer, true, true)]), "restored");
}

#[test]
fn an_old_self_is_removed_only_if_it_is_down_and_the_others_are_a_quorum() {
    let members = [1, 2, 3].map(member);
    let ids = [1, 2, 3].map(MemberId);
    let request = |connected, healthy| JoinRequest {
        replaces: Some(MemberId(3)),
        peer_urls: &members[2].peer_urls,
        new_id: MemberId(4),
        connected,
        healthy,
        learners_max: 1,
    };
    assert_eq!(next_join_step(&members, &request(&ids[..], &ids[..])), Err(JoinRefusal::StillConnected));
    assert_eq!(next_join_step(&members, &request(&ids[..2], &ids[..1])), Err(JoinRefusal::NoQuorum));
    assert!(matches!(next_join_step(&members, &request(&ids[..2], &ids[..2])), Ok(Step::Propose(..))));

    // The same request, delayed.
    let later = [member(1), member(2), Member { id: MemberId(4), ..member(3) }];
    assert_eq!(next_join_step(&later, &request(&ids[..2], &ids[..2])), Err(JoinRefusal::UrlsTaken));
}

#[test]
fn surplus_members_are_those_without_a_listed_url_or_name() {
    let named = |id: u64| Member { name: format!("m{id}"), ..member(id) };
    let moved = Member { peer_urls: vec!["http://elsewhere".into()], ..named(2) };
    let members = [named(1), moved, member(3), named(4), named(5)];
    let listed = [1, 2, 3].map(named);

    assert_eq!(surplus(MemberId(1), &members, &listed), [4, 5].map(MemberId));
    assert_eq!(surplus(MemberId(4), &members, &listed), []);
    assert_eq!(surplus(MemberId(1), &members[..3], &listed[..1]), [], "no majority is listed");
}
