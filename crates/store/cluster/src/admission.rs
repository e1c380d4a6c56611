//! When a member with a new data directory may take part in consensus.
//!
//! It cannot know whether its ID has run before, on a disk that is lost. So it introduces itself to the others, which record
//! its [mark](crate::roster), and waits until so many have done so that a second directory for its ID could not get as far:
//!
//! - with a majority of the initial members that are new too, it founds the cluster;
//! - later, it needs a majority of the *other* voters. With fewer, two successive disks could each be admitted by members
//!   that have never heard of the other disk.

use eyrie_state::{ClusterId, Member, MemberId};

use crate::roster::{FIRST_DATA, Mismatch, Roster, Stage};

/// A peer's answer to an introduction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    pub cluster: ClusterId,
    /// The peer.
    pub from: MemberId,
    /// The responding member's roster after the introduction; `None` from a release without marks.
    pub roster: Option<Roster>,
    /// The members that it knows.
    pub members: Vec<Member>,
    /// The last log entry that it has applied.
    pub applied: u64,
    /// The responding member knows that the new member was removed.
    pub has_removed_caller: bool,
}

/// The outcome of a round of introductions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Admission {
    /// The member takes part, once its roster is stored.
    Admitted,
    /// Ask again.
    Wait(Obstacle),
    /// The member must stop: this peer knows that its ID has run with other data.
    RanBefore(MemberId),
    /// The member must stop: it was removed from the cluster.
    Removed,
}

/// What a member waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Obstacle {
    /// Too few of the other initial members have answered.
    TooFewFounders,
    /// The cluster runs, but too few of its voters have answered.
    TooFewVoters {
        /// How many have.
        answered: usize,
        /// How many must.
        needed: usize,
    },
    /// A listed peer belongs to another cluster.
    OtherCluster(MemberId, ClusterId),
    /// This peer does not begin with the same data.
    OtherData(MemberId),
    /// The peers belong to two foundings.
    TwoFoundings,
}

/// How a member without a data directory starts, if its settings make it one of the initial members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FirstStart {
    /// With its initial ID.
    Found,
    /// As a member that was added: the cluster has given its peer URLs to another ID.
    Join,
    /// Not at all: the cluster runs without its initial ID, and has not added it again.
    Removed,
}

/// Chooses the ID of a new data directory. Whichever it gets, it must still be admitted.
pub fn choose_first_start(own: &Member, cluster: ClusterId, answers: &[Answer]) -> FirstStart {
    let running = answers.iter().filter(|answer| answer.cluster == cluster && is_running(answer));
    let Some(newest) = running.max_by_key(|answer| answer.applied) else { return FirstStart::Found };

    let has_own_url = |member: &Member| member.peer_urls.iter().any(|url| own.peer_urls.contains(url));
    if newest.members.iter().any(|member| member.id == own.id) {
        FirstStart::Found
    } else if newest.members.iter().any(has_own_url) {
        FirstStart::Join
    } else {
        FirstStart::Removed
    }
}

/// Evaluates one round of answers, and updates the roster. `listed` are the members in this member's own tables.
pub fn consider(roster: &mut Roster, cluster: ClusterId, listed: &[Member], answers: &[Answer]) -> Admission {
    if roster.is_admitted() {
        return Admission::Admitted;
    }
    if let Some(refusal) = refusal(roster, cluster, answers) {
        return refusal;
    }

    let own = roster.own;
    let mut fitting: Vec<&Answer> = answers.iter().filter(|one| one.cluster == cluster && one.from != own).collect();
    fitting.sort_by_key(|answer| answer.from);
    fitting.dedup_by_key(|answer| answer.from);
    let has_other_data =
        |answer: &&&Answer| answer.roster.as_ref().is_some_and(|peer| roster.begins_differently_from(peer));
    if let Some(other) = fitting.iter().find(has_other_data) {
        return Admission::Wait(Obstacle::OtherData(other.from));
    }
    fitting.retain(|answer| answer.roster.as_ref().is_none_or(|peer| roster.meet(peer).is_ok()));

    if let Some(other) = answers.iter().find(|answer| answer.cluster != cluster && roster.stage == Stage::Founding) {
        return Admission::Wait(Obstacle::OtherCluster(other.from, other.cluster));
    }
    let mut admitted = fitting.iter().filter_map(|answer| answer.roster.as_ref()).filter(|peer| peer.is_admitted());
    if admitted.any(|peer| roster.has_other_founders_than(peer)) {
        return Admission::Wait(Obstacle::TwoFoundings);
    }

    if roster.stage == Stage::Founding && is_founder(roster, listed, &fitting) {
        roster.predates_marks = fitting.iter().any(|answer| predates_marks(answer));
        roster.stage = Stage::Admitted;
        return Admission::Admitted;
    }
    join(roster, listed, &fitting)
}

/// Why a member with a new data directory must not start, if an answer shows it.
pub fn refusal(roster: &Roster, cluster: ClusterId, answers: &[Answer]) -> Option<Admission> {
    answers.iter().filter(|answer| answer.cluster == cluster).find_map(|answer| {
        // A member publishes its client URLs through the log.
        let has_served = answer.members.iter().any(|member| member.id == roster.own && !member.client_urls.is_empty());
        let has_other_mark =
            answer.roster.as_ref().is_some_and(|peer| roster.compare(peer) == Err(Mismatch::OwnDataLost));
        if answer.has_removed_caller {
            Some(Admission::Removed)
        } else {
            (has_served || has_other_mark).then_some(Admission::RanBefore(answer.from))
        }
    })
}

/// The members to ask: the newest list that has the new member, which may be its own.
pub fn current_members<'a>(
    own: MemberId,
    listed: &'a [Member],
    answers: impl IntoIterator<Item = &'a Answer>,
) -> &'a [Member] {
    let has_own = |answer: &&Answer| answer.members.iter().any(|member| member.id == own);
    let newest = answers.into_iter().filter(|answer| is_running(answer)).filter(has_own).max_by_key(|one| one.applied);
    newest.map_or(listed, |answer| &answer.members)
}

fn is_founder(roster: &Roster, listed: &[Member], answers: &[&Answer]) -> bool {
    let counts_as_founder = |peer: &Roster| peer.founders.get(&roster.own) == Some(&roster.mark);
    let others = answers.iter().filter(|answer| is_voter(listed, answer.from));
    let founders = 1 + others.filter(|answer| answer.roster.as_ref().is_none_or(counts_as_founder)).count();
    founders > listed.iter().filter(|member| !member.learner).count() / 2
}

fn join(roster: &mut Roster, listed: &[Member], answers: &[&Answer]) -> Admission {
    let members = current_members(roster.own, listed, answers.iter().copied());
    let has_recorded = |peer: &Roster| peer.has_recorded(roster);
    let witnesses: Vec<&Answer> = answers
        .iter()
        .copied()
        .filter(|answer| is_running(answer) && is_voter(members, answer.from))
        .filter(|answer| answer.roster.as_ref().is_none_or(has_recorded))
        .collect();

    let needed = members.iter().filter(|member| !member.learner && member.id != roster.own).count() / 2 + 1;
    if witnesses.is_empty() && roster.stage == Stage::Founding {
        return Admission::Wait(Obstacle::TooFewFounders);
    }
    // Members of another founding would record it too, but have not added it.
    let is_listed = witnesses.iter().any(|answer| answer.members.iter().any(|member| member.id == roster.own));
    if witnesses.len() < needed || !is_listed {
        return Admission::Wait(Obstacle::TooFewVoters { answered: witnesses.len(), needed });
    }

    // Whom it met while it waited may have founded nothing, or something else.
    let met = std::mem::take(&mut roster.founders);
    let peers = witnesses.iter().filter_map(|answer| answer.roster.as_ref());
    roster.known = peers.clone().map(|peer| (peer.own, peer.mark)).collect();
    for peer in peers {
        roster.founders.extend(&peer.founders);
        roster.fork = roster.fork.max(peer.fork);
        for (id, mark) in &peer.known {
            roster.known.entry(*id).or_insert(*mark);
        }
    }
    for (id, mark) in met.into_iter().filter(|(id, _)| *id != FIRST_DATA && !roster.founders.contains_key(id)) {
        roster.known.entry(id).or_insert(mark);
    }
    roster.predates_marks = witnesses.iter().all(|answer| predates_marks(answer));
    roster.stage = Stage::Admitted;
    Admission::Admitted
}

fn predates_marks(answer: &Answer) -> bool {
    answer.roster.as_ref().is_none_or(|peer| peer.predates_marks)
}

fn is_running(answer: &Answer) -> bool {
    answer.roster.as_ref().is_none_or(Roster::is_admitted)
}

fn is_voter(members: &[Member], id: MemberId) -> bool {
    members.iter().any(|member| member.id == id && !member.learner)
}

#[cfg(test)]
mod tests {
    use eyrie_state::{Command, Put, State};

    use super::*;
    use crate::roster::{Mark, Rejection, Standing};
    use crate::testing::{apply, cluster_of, member, tables};

    const CLUSTER: ClusterId = ClusterId(9);

    fn new_disk(id: u64, mark: u64) -> Roster {
        Roster::new(MemberId(id), Mark(mark), Stage::Founding)
    }

    fn answer(peer: &Roster) -> Answer {
        let members = (1..=3).map(member).collect();
        Answer {
            cluster: CLUSTER,
            from: peer.own,
            roster: Some(peer.clone()),
            members,
            applied: 3,
            has_removed_caller: false,
        }
    }

    /// One round of a member of three, in which these peers answer.
    fn introduce(new: &mut Roster, peers: &mut [&mut Roster]) -> Admission {
        let mut answers = Vec::new();
        for peer in peers {
            answers.push(answer(&peer.answer(new)));
        }
        consider(new, CLUSTER, &[1, 2, 3].map(member), &answers)
    }

    fn found(one: &mut Roster, other: &mut Roster) {
        assert_eq!(introduce(one, &mut [other]), Admission::Admitted);
        assert_eq!(introduce(other, &mut [one]), Admission::Admitted);
    }

    #[test]
    fn a_majority_founds_and_the_last_member_needs_a_majority_of_the_others() {
        let mut one = new_disk(1, 10);
        let mut two = new_disk(2, 20);
        let mut three = new_disk(3, 30);
        assert_eq!(introduce(&mut one, &mut []), Admission::Wait(Obstacle::TooFewFounders));
        found(&mut one, &mut two);

        let too_few = Admission::Wait(Obstacle::TooFewVoters { answered: 1, needed: 2 });
        assert_eq!(introduce(&mut three, &mut [&mut one]), too_few);
        assert_eq!(introduce(&mut three, &mut [&mut one, &mut two]), Admission::Admitted);
        assert_eq!((three.compare(&one), two.compare(&three)), (Ok(()), Ok(())));
    }

    #[test]
    fn a_second_disk_is_refused_by_whoever_knows_the_first() {
        let mut one = new_disk(1, 10);
        let mut two = new_disk(2, 20);
        found(&mut one, &mut two);
        assert_eq!(introduce(&mut new_disk(2, 21), &mut [&mut one]), Admission::RanBefore(MemberId(1)));
        assert_eq!(one.compare(&two), Ok(()), "the first disk may come back");
    }

    #[test]
    fn an_initial_member_joins_only_if_its_own_running_cluster_has_replaced_it() {
        let mut one = new_disk(1, 10);
        let mut two = new_disk(2, 20);
        let waiting = answer(&one);
        found(&mut one, &mut two);
        let before = answer(&one);
        let removed = Answer { members: vec![member(1), member(2)], applied: 4, ..answer(&two) };
        let added = vec![member(1), member(2), Member { id: MemberId(7), ..member(3) }];
        let replaced = Answer { members: added, applied: 5, ..answer(&two) };
        let choose = |answers: &[Answer]| choose_first_start(&member(3), CLUSTER, answers);

        assert_eq!(choose(&[]), FirstStart::Found);
        assert_eq!(choose(std::slice::from_ref(&before)), FirstStart::Found);
        assert_eq!(choose(&[removed.clone(), before.clone()]), FirstStart::Removed);
        assert_eq!(choose(&[before, replaced.clone(), removed]), FirstStart::Join);
        assert_eq!(choose(&[Answer { cluster: ClusterId(8), ..replaced.clone() }]), FirstStart::Found);
        assert_eq!(choose(&[Answer { roster: waiting.roster, ..replaced }]), FirstStart::Found);
    }

    #[test]
    fn a_directory_is_unused_until_it_has_keys_or_is_admitted() {
        let mut state = cluster_of(3);
        let first = |state: &State<_>, id| Roster::first(MemberId(id), Mark(id), state, &[]);
        let mut one = first(&state, 1);
        let mut two = first(&state, 2);
        assert!(one.is_unused());
        found(&mut one, &mut two);
        assert!(!one.is_unused());

        apply(&mut state, Command::Put(Put { key: "restored".into(), ..Put::default() }));
        assert!(!first(&state, 3).is_unused());
    }

    #[test]
    fn two_foundings_do_not_mix() {
        let mut one = new_disk(1, 10);
        let mut two = new_disk(2, 20);
        found(&mut one, &mut two);
        let mut two_again = new_disk(2, 21);
        let mut three = new_disk(3, 30);
        found(&mut two_again, &mut three);
        for later in [&two_again, &three] {
            assert_eq!(
                (one.compare(later), later.compare(&one)),
                (Err(Mismatch::OtherFounding), Err(Mismatch::OtherFounding))
            );
        }
    }

    #[test]
    fn a_member_that_has_seen_the_running_cluster_founds_no_other() {
        let mut one = new_disk(1, 10);
        let mut two = new_disk(2, 20);
        let mut three = new_disk(3, 30);
        found(&mut one, &mut two);
        introduce(&mut three, &mut [&mut one]);
        let mut two_again = new_disk(2, 21);
        assert_eq!(introduce(&mut two_again, &mut [&mut three]), Admission::RanBefore(MemberId(3)));
    }

    #[test]
    fn a_member_from_before_marks_belongs_only_to_a_founding_that_it_has_served_in() {
        let served = Member { client_urls: vec!["http://m1:2379".into()], ..member(1) };
        let mut old =
            Roster::first(MemberId(1), Mark(10), &State::open(tables(&[served, member(2), member(3)])).unwrap(), &[]);
        let mut two = new_disk(2, 20);
        let mut three = new_disk(3, 30);
        found(&mut two, &mut three);
        let apart = Err(Rejection::Mismatch(Mismatch::OtherFounding));
        assert_eq!(
            (two.accept(Some(&old), Standing::Member), old.accept(Some(&two), Standing::Served)),
            (apart, apart)
        );

        // As after a time in which this founding ran with the earlier release.
        assert_eq!(
            (two.accept(Some(&old), Standing::Served), old.accept(Some(&two), Standing::Served)),
            (Ok(()), Ok(()))
        );
        assert_eq!(three.accept(Some(&old), Standing::Member), Ok(()));
    }

    #[test]
    fn a_waiting_member_that_has_run_with_an_earlier_release_is_admitted() {
        let served = Member { client_urls: vec!["http://m1:2379".into()], ..member(1) };
        let mut waiting = new_disk(1, 10);
        waiting.catch_up(&Roster::first(MemberId(1), Mark(11), &cluster_of(2), &[]));
        assert!(!waiting.is_admitted());
        waiting.catch_up(&Roster::first(
            MemberId(1),
            Mark(11),
            &State::open(tables(&[served, member(2)])).unwrap(),
            &[],
        ));
        assert_eq!((waiting.is_admitted(), waiting.mark), (true, Mark(10)));
    }

    #[test]
    fn members_that_begin_with_different_data_form_no_cluster() {
        let empty = cluster_of(3);
        let mut restored = cluster_of(3);
        apply(&mut restored, Command::Put(Put { key: "k".into(), ..Put::default() }));
        let [mut one, mut two] = [1, 2].map(|id| Roster::first(MemberId(id), Mark(id), &restored, &[]));
        let mut three = Roster::first(MemberId(3), Mark(3), &empty, &[]);
        assert_eq!(introduce(&mut one, &mut [&mut two, &mut three]), Admission::Wait(Obstacle::OtherData(MemberId(3))));

        found(&mut one, &mut two);
        assert_eq!(introduce(&mut three, &mut [&mut one, &mut two]), Admission::Wait(Obstacle::OtherData(MemberId(1))));
    }

    #[test]
    fn nobody_founds_beside_another_cluster() {
        let mut one = new_disk(1, 10);
        let mut two = new_disk(2, 20);
        two.meet(&one).unwrap();
        let foreign = Answer { cluster: ClusterId(8), ..answer(&new_disk(3, 30)) };
        let outcome = consider(&mut one, CLUSTER, &[1, 2, 3].map(member), &[answer(&two), foreign]);
        assert_eq!(outcome, Admission::Wait(Obstacle::OtherCluster(MemberId(3), ClusterId(8))));
    }

    #[test]
    fn a_release_without_marks_shows_who_has_served() {
        let mut old = Answer { roster: None, ..answer(&new_disk(2, 0)) };
        let listed = [1, 2, 3].map(member);
        assert_eq!(consider(&mut new_disk(1, 10), CLUSTER, &listed, &[old.clone()]), Admission::Admitted);
        old.members[0].client_urls.push("http://m1:2379".into());
        assert_eq!(consider(&mut new_disk(1, 10), CLUSTER, &listed, &[old]), Admission::RanBefore(MemberId(2)));
    }
}
