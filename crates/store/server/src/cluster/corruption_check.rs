//! Detects members whose data differs: the leader compares hashes of the history periodically.
//!
//! A digest is the result of `HashKV` at one revision. Where more than half of the voters have the same one, the alarm
//! CORRUPT names the other members; without such a majority it names all, since the correct data is unknown.

use std::time::Duration;

use eyrie_api::peer::{DigestRequest, DigestResponse};
use eyrie_state::{Member, MemberId, Revision};
use tonic::Status;

use crate::errors::ServeError;
use crate::node::background::run_background;
use crate::store::Store;
use crate::{log_error, log_info};

/// Time limit for a member to reach the revision and hash its history.
const DIGEST_TIME_MAX: Duration = Duration::from_secs(600);
/// Time limit for a member to reach the revision.
const CATCH_UP_MAX: Duration = Duration::from_secs(30);
/// How often a member checks whether it has reached the revision.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A hash and the compacted revision: only digests with the same compacted revision can be compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Digest {
    compacted: i64,
    hash: u32,
}

/// The result of a comparison.
#[derive(Debug, PartialEq, Eq)]
enum Comparison {
    /// All members that responded have the same data.
    Same,
    /// These members have different data.
    Different(Vec<MemberId>),
    /// A compaction happened in between.
    NotComparable,
}

impl Store {
    /// This member's digest at a revision; waits until the revision is applied.
    ///
    /// # Errors
    /// The revision is not reached in time or is compacted, or the tables are corrupt.
    pub(crate) async fn digest(&self, revision: i64) -> Result<DigestResponse, Status> {
        let caught_up = async {
            while self.revision().0 < revision {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        if tokio::time::timeout(CATCH_UP_MAX, caught_up).await.is_err() {
            return Err(ServeError::Timeout.into());
        }
        let plan = self.read(|state| state.hash_for_members(Revision(revision))).map_err(ServeError::from)?;
        let response = run_background("hash", move || plan.run()).await?;
        let response = response.inspect_err(|fault| self.report_corruption(fault)).map_err(ServeError::from)?;
        Ok(DigestResponse { hash: response.hash, compact_revision: response.compact_revision })
    }

    /// Compares all members, if this one leads, and raises the alarm CORRUPT for those that differ.
    pub(crate) async fn compare_digests(&self) {
        let members: Vec<Member> = self.all_members();
        if !self.raft_status().is_leader || members.len() < 2 || self.linearize().await.is_err() {
            return;
        }
        let begun = std::time::Instant::now();
        let revision = self.revision().0;
        let cluster = self.identity().cluster.0;
        let request_digest = async |member: &Member| -> Result<DigestResponse, Status> {
            if member.id == self.identity().member {
                return self.digest(revision).await;
            }
            // Whoever answers at the address of a member that is not connected may be of another founding.
            let client = self.shared().peers.connected_for(member.id.0).and_then(|_| self.client_of(member.id.0));
            let mut client = client.ok_or_else(|| Status::unavailable("the member is not connected"))?;
            let request = client.digest(DigestRequest { cluster, revision });
            let response = tokio::time::timeout(DIGEST_TIME_MAX, request).await;
            response
                .unwrap_or_else(|_| Err(Status::deadline_exceeded("no response in time")))
                .map(|response| response.into_inner())
        };
        let mut digests = Vec::new();
        // One after the other, so that at most one member has the load.
        for member in &members {
            match request_digest(member).await {
                Ok(DigestResponse { hash, compact_revision }) => {
                    digests.push((member.id, !member.learner, Digest { compacted: compact_revision, hash }));
                }
                Err(status) => {
                    let member = format!("{:x}", member.id.0);
                    let error = status.message().to_owned();
                    log_info!(
                        "corruption check skipped: a member returned no hash",
                        "member-id" = &member,
                        "error" = &error
                    );
                }
            }
        }
        let voters = members.iter().filter(|member| !member.learner).count();
        let took = format!("{:?}", begun.elapsed());
        match compare(&digests, voters) {
            Comparison::Same => {
                let count = digests.len();
                log_info!(
                    "corruption check passed: all members have the same hash",
                    "members" = &count,
                    "revision" = &revision,
                    "took" = &took
                );
                self.metrics().server.digests_compared.inc();
            }
            Comparison::NotComparable => {
                log_info!(
                    "corruption check skipped: a compaction ran during the check; will retry",
                    "revision" = &revision
                );
            }
            Comparison::Different(different) => self.raise_alarms(&different, &digests, revision),
        }
    }

    fn raise_alarms(&self, different: &[MemberId], digests: &[(MemberId, bool, Digest)], revision: i64) {
        let names: Vec<String> = different.iter().map(|member| format!("{:x}", member.0)).collect();
        let digests = digests.iter().map(|(member, _, digest)| format!("{:x}={:08x}", member.0, digest.hash));
        let names = names.join(",");
        let digests = digests.collect::<Vec<_>>().join(" ");
        log_error!(
            "corruption check failed: members have different hashes; alarm CORRUPT is raised for them, and writes are \
             rejected until they are rebuilt or the alarm is cleared (etcdctl alarm disarm)",
            "apart" = &names,
            "revision" = &revision,
            "digests" = &digests
        );
        let mut pending = self.shared().pending_alarms.lock();
        different.iter().for_each(|member| pending.add(*member));
        self.shared().alarm_wanted.notify_one();
    }
}

/// Which members differ, given each response (member, whether it is a voter, its digest) and the number of voters.
fn compare(digests: &[(MemberId, bool, Digest)], voters: usize) -> Comparison {
    let Some((_, _, first)) = digests.first() else { return Comparison::NotComparable };
    if digests.iter().all(|(_, _, digest)| digest == first) {
        return Comparison::Same;
    }
    if digests.iter().any(|(_, _, digest)| digest.compacted != first.compacted) {
        return Comparison::NotComparable;
    }
    let votes = |wanted: &Digest| digests.iter().filter(|(_, votes, digest)| *votes && digest == wanted).count();
    let majority = digests.iter().map(|(_, _, digest)| digest).find(|digest| votes(digest) > voters / 2);
    let different = digests.iter().filter(|(_, _, digest)| Some(digest) != majority).map(|(member, ..)| *member);
    Comparison::Different(different.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compared(hashes: &[(u64, bool, u32)], voters: usize) -> Comparison {
        let response = |(member, votes, hash): &(u64, bool, u32)| {
            (MemberId(*member), *votes, Digest { compacted: -1, hash: *hash })
        };
        compare(&hashes.iter().map(response).collect::<Vec<_>>(), voters)
    }

    #[test]
    fn the_minority_differs_and_without_a_majority_all_do() {
        let different = |ids: &[u64]| Comparison::Different(ids.iter().map(|id| MemberId(*id)).collect());
        assert_eq!(compared(&[(1, true, 7), (2, true, 7), (3, true, 7)], 3), Comparison::Same);
        assert_eq!(compared(&[(1, true, 7), (2, true, 8), (3, true, 7)], 3), different(&[2]));
        assert_eq!(compared(&[(1, true, 8), (2, true, 7), (3, true, 7)], 3), different(&[1]), "also when it leads");
        assert_eq!(compared(&[(1, true, 7), (2, true, 8)], 2), different(&[1, 2]));
        assert_eq!(compared(&[(1, true, 7), (2, true, 8)], 3), different(&[1, 2]), "one of three did not answer");
        assert_eq!(compared(&[(1, true, 7), (2, true, 8), (3, true, 9)], 3), different(&[1, 2, 3]));
        assert_eq!(compared(&[(1, true, 7), (2, true, 7), (3, false, 8)], 2), different(&[3]), "learners do not count");
        let compacted = [
            (MemberId(1), true, Digest { compacted: 5, hash: 7 }),
            (MemberId(2), true, Digest { compacted: 6, hash: 8 }),
        ];
        assert_eq!(compare(&compacted, 2), Comparison::NotComparable);
    }
}
