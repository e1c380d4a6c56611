//! Compares the members' data with the snapshot file, using etcd's `HashKV` at the file's revision.
//!
//! The hash depends on the compacted revision, so only responses with the same one are comparable. A member that lags
//! returns "future revision" and is retried for some time.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use eyrie_api::client::{CallError, Repeat};
use eyrie_api::pb::HashKvRequest;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_disk::snapshot::HashKv;
use eyrie_state::{MemberId, Revision};
use tokio::time::Instant;

use super::{DownloadedSnapshot, Member, Source, soon};
use crate::limits::AGREE_LIMIT;

const ASK_AGAIN_AFTER: Duration = Duration::from_millis(200);

/// The response of one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberDigest {
    pub member: MemberId,
    pub endpoint: String,
    /// CRC-32C over the history up to the revision.
    pub hash: u32,
    /// The compacted revision at that time.
    pub compact_revision: i64,
}

/// The result of a comparison without differences.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberComparison {
    /// Members whose hash matches the file.
    pub same: Vec<MemberDigest>,
    /// Members that could not be compared, with the reason.
    pub not_compared: Vec<String>,
}

impl Source {
    /// Compares the hash of the file with that of each member.
    ///
    /// # Errors
    /// Two hashes differ at the same compacted revision.
    #[boxed]
    pub async fn agree(&self, snapshot: &DownloadedSnapshot, members: &[Member]) -> Result<MemberComparison> {
        let file = &snapshot.digest;
        let until = Instant::now() + AGREE_LIMIT;
        let asked = members.iter().map(|member| self.digest(member, file, until));
        let mut digests = Vec::new();
        let mut not_compared = Vec::new();
        for (member, response) in members.iter().zip(futures::future::join_all(asked).await) {
            match response {
                Ok(digest) => digests.push(digest),
                Err(error) => {
                    not_compared.push(format!("{}: {}", member.endpoint, super::failure::plain_cause(&error)))
                }
            }
        }
        compare(file, digests, not_compared)
    }

    async fn digest(&self, member: &Member, file: &HashKv, until: Instant) -> Result<MemberDigest, CallError> {
        let client = self.at(member);
        // For a compacted revision by its number, etcd gives the hash from before the compaction, or none.
        let mut revision = if file.revision == file.compact_revision { 0 } else { file.revision };
        loop {
            let response = client.call(soon(), Repeat::Read, HashKvRequest { revision }).await;
            match response {
                Ok(response)
                    if revision == 0
                        && response.header.as_ref().is_none_or(|header| header.revision != file.revision) =>
                {
                    revision = file.revision;
                }
                Ok(response) => {
                    return Ok(MemberDigest {
                        member: member.id,
                        endpoint: member.endpoint.clone(),
                        hash: response.hash,
                        compact_revision: response.compact_revision,
                    });
                }
                Err(error) if error.message().contains("future revision") && Instant::now() < until => {
                    tokio::time::sleep(ASK_AGAIN_AFTER).await;
                }
                Err(error) => return Err(error),
            }
        }
    }
}

/// Different hashes at the same compacted revision are a difference; different compacted revisions are inconclusive.
fn compare(file: &HashKv, digests: Vec<MemberDigest>, mut not_compared: Vec<String>) -> Result<MemberComparison> {
    let revision = Revision(file.revision);
    let row = |name: &str, hash: u32, compacted: i64| format!("{name} has {hash:08x} (compacted {compacted})");
    for (at, one) in digests.iter().enumerate() {
        let earlier = digests[..at].iter().map(|other| (other.endpoint.as_str(), other.hash, other.compact_revision));
        for (name, hash, compacted) in earlier.chain([("the snapshot", file.hash, file.compact_revision)]) {
            if compacted == one.compact_revision && hash != one.hash {
                let rows = [row(name, hash, compacted), row(&one.endpoint, one.hash, compacted)];
                return Err(members_differ(revision, &rows.join(", ")));
            }
        }
    }

    let (same, others): (Vec<_>, Vec<_>) =
        digests.into_iter().partition(|digest| digest.compact_revision == file.compact_revision);
    for MemberDigest { endpoint, compact_revision, .. } in others {
        not_compared.push(format!("{endpoint}: history was compacted meanwhile ({compact_revision})"));
    }
    Ok(MemberComparison { same, not_compared })
}

fn members_differ(revision: Revision, table: &str) -> Error {
    let cause = format!(
        "the cluster members have different data at revision {revision}: {table}. No full snapshot was written, \
         because it is unknown which member is correct"
    );
    Error::new(ErrorKind::SourceUnusable, cause).advise(
        "find the member with the wrong data (etcdctl endpoint hashkv --cluster). Remove that member, and add it again \
         with an empty data directory",
    )
}

#[cfg(test)]
mod tests {
    use eyrie_test_support::assert_says;

    use super::*;

    fn digest(endpoint: &str, hash: u32, compact_revision: i64) -> MemberDigest {
        MemberDigest { member: MemberId(1), endpoint: endpoint.into(), hash, compact_revision }
    }

    const FILE: HashKv = HashKv { hash: 7, revision: 10, compact_revision: 3 };

    #[test]
    fn equal_digests_agree_and_another_compaction_says_nothing() {
        let agreed = compare(&FILE, vec![digest("a", 7, 3), digest("b", 9, 5)], Vec::new()).unwrap();
        assert_eq!(agreed.same, [digest("a", 7, 3)]);
        assert_eq!(agreed.not_compared, ["b: history was compacted meanwhile (5)"]);
    }

    #[test]
    fn a_member_that_differs_from_the_file_or_from_another_is_named() {
        let text = compare(&FILE, vec![digest("a", 8, 3)], Vec::new()).unwrap_err().to_string();
        assert_says!(text, "differs_from_snapshot", "00000007", 3, "a", "00000008");
        let text = compare(&FILE, vec![digest("a", 8, 5), digest("b", 9, 5)], Vec::new()).unwrap_err().to_string();
        assert_says!(text, "members_differ", "a", "00000008", 5, "b", "00000009");
    }
}
