//! Automatic repair of a member whose log or tables are corrupt: it never votes with this data, and is rebuilt from the
//! others if possible.
//!
//! ```text
//! corruption ─▶ the leader removes this member and adds a learner ─▶ quarantine the data ─▶ join ─▶ become a voter
//! ```
//! A corrupt log may have lost votes or acknowledged entries, so the member must not continue under its id. The new
//! member has sent no votes or acknowledgements, and the remaining quorum has all acknowledged writes. If this is impossible (one or two
//! voters, too few healthy members), the error is reported, and nothing is changed.

use std::time::{Duration, Instant};

use eyrie_api::peer as wire;
use eyrie_basics::UnixMillis;
use eyrie_disk::datadir::{DataDir, Identity, PeersFile};
use eyrie_raft::{LogStart, Membership};
use eyrie_state::{Member, MemberId};

use crate::config::Config;
use crate::errors::Fatal;
use crate::node::bootstrap::{create_data_dir, row};
use crate::node::peer::{Dialer, ask_to_replace, from_wire, roster};
use crate::{log_info, log_warn};

/// For how many time limits of a request to try: any election, also one that this member's failure caused, is finished
/// by then.
const ASK_TIMEOUTS: u32 = 2;
/// Pause between two rounds of requests.
const ASK_PAUSE: Duration = Duration::from_millis(250);

/// Whether this member knows of others from which it could be rebuilt.
pub(super) fn has_peers(config: &Config) -> bool {
    !peer_urls(config).others.is_empty()
}

/// Has this member replaced in the cluster, and prepares the data directory for the new member. The caller starts it
/// afterwards.
///
/// # Errors
/// The reason, as the end of a sentence about the corruption. Its data was not changed then.
pub(super) fn rejoin(config: &Config, dialer: &Dialer, why: &str) -> Result<(), Fatal> {
    let dir = DataDir::open(&config.data_dir, config.wal_dir.as_deref())?;
    let old = dir.identity().clone();
    if !DataDir::is_replacing(dir.path(), old.member) {
        if let Some(before) = DataDir::latest_quarantine(dir.path()) {
            return Err(Fatal::Other(format!(
                "it was already rebuilt once, and the disk may be faulty. Check the disk, then remove {} and start again",
                before.display()
            )));
        }
        // From the marker on, a removal counts as this member's own request.
        ask_leader(config, dialer, &old, None)?;
        dir.begin_replacing()?;
    }

    let replaced = ask_leader(config, dialer, &old, Some(why))?;
    let now = UnixMillis::now().seconds();
    let successor = Identity { member: MemberId(replaced.member), ..old.clone() };
    let quarantined = dir.quarantine(successor.clone(), now)?;
    let was = format!("{:x}", old.member.0);
    let is = format!("{:x}", successor.member.0);
    let quarantined = quarantined.display().to_string();
    log_warn!(
        "quarantined the damaged data; this member is being rebuilt from the others with a new ID. Check the disk; \
         remove the quarantined directory when you no longer need it",
        "damaged-data" = &quarantined,
        "member-id-was" = &was,
        "member-id" = &is,
        "error" = why
    );
    begin(config, successor, &members(replaced))
}

/// Continues a [`rejoin`] that was interrupted.
///
/// # Errors
/// The caller can try again.
pub(super) fn resume(config: &Config, dialer: &Dialer, identity: Identity) -> Result<(), Fatal> {
    let why = "its rebuild was interrupted";
    let replaced = ask_leader(config, dialer, &identity, Some(why)).map_err(|why_not| {
        Fatal::Other(format!(
            "cannot rebuild {} from the other members: {why_not}. Start this member again when they are reachable",
            config.data_dir.display()
        ))
    })?;
    log_info!("resuming the rebuild of this member from the others");
    begin(config, Identity { member: MemberId(replaced.member), ..identity }, &members(replaced))
}

fn begin(config: &Config, identity: Identity, members: &[Member]) -> Result<(), Fatal> {
    // The data comes from the leader; these rows only contain the peers' addresses.
    let start = LogStart { index: 0, term: 0, membership: Membership::default() };
    create_data_dir(config, identity, members.iter().map(row).collect(), &start).map(drop)
}

fn members(answer: wire::ReplaceResponse) -> Vec<Member> {
    answer.members.into_iter().map(from_wire).collect()
}

/// Where this member and the others are.
struct PeerUrls {
    own: Vec<String>,
    others: Vec<String>,
}

/// From the last known membership, since `--initial-cluster` is often outdated. That flag is the fallback.
fn peer_urls(config: &Config) -> PeerUrls {
    let flagged = |is_own: bool| {
        let named = config.initial_cluster.iter().filter(move |(name, _)| (*name == config.name) == is_own);
        named.map(|(_, url)| url.clone())
    };
    let mut own: Vec<String> = flagged(true).collect();
    let mut others: Vec<String> = flagged(false).collect();
    if let Ok(Some(mut file)) = PeersFile::read(&config.data_dir) {
        own = file.peer_urls.remove(&file.member).unwrap_or(own);
        others.extend(file.peer_urls.into_values().flatten());
    }

    own.sort_unstable();
    others.sort_unstable();
    others.dedup();
    others.retain(|url| !own.contains(url));
    PeerUrls { own, others }
}

/// Sends the request to all URLs until the leader responds. Without a reason, it only asks whether that is possible.
fn ask_leader(
    config: &Config,
    dialer: &Dialer,
    identity: &Identity,
    why: Option<&str>,
) -> Result<wire::ReplaceResponse, Fatal> {
    let PeerUrls { own: peer_urls, others: urls } = peer_urls(config);
    if urls.is_empty() {
        return Err(Fatal::Other("no other member is known".into()));
    }
    let file = PeersFile::read(&config.data_dir).ok().flatten().filter(|file| file.member == identity.member.0);
    let request = wire::ReplaceRequest {
        cluster: identity.cluster.0,
        member: identity.member.0,
        only_ask: why.is_none(),
        why: why.unwrap_or_default().to_owned(),
        peer_urls,
        roster: file.map(|file| roster::to_wire(&roster::from_file(&file))),
        ..wire::ReplaceRequest::default()
    };
    let end = Instant::now() + dialer.timeouts.change * ASK_TIMEOUTS;
    loop {
        let (answers, refusals) = ask_to_replace(dialer, &urls, &request);
        if let Some(answer) = answers.into_iter().next() {
            return Ok(answer);
        }
        if Instant::now() > end {
            return Err(Fatal::Other(format!(
                "the other members did not accept a replacement member: {}",
                refusals.join("; ")
            )));
        }
        std::thread::sleep(ASK_PAUSE);
    }
}
