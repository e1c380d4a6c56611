//! Create-if-absent for stores without conditional writes: MinIO before RELEASE.2024-05-07, Alibaba OSS, Backblaze B2.
//!
//! Each writer creates a claim object with a unique name next to the target. It writes the target only if a listing
//! that contains its own claim contains no other; `protocol` describes the other cases. Claims expire after
//! [`CLAIM_DEAD_AFTER`]. A writer stops writing [`CLAIM_WORK_MAX`] after its claim by its own clock, so clocks of
//! different machines are never compared.
//!
//! Requirements: reads return objects as soon as they are written, and listings show objects in the order of their
//! writes. Listings may be delayed. If the own claim does not appear within [`LISTING_LAG_MAX`], concurrent writers
//! can't be excluded and nothing is written.

#[cfg(test)]
mod model;
mod protocol;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use eyrie_basics::{Sha256, UnixMillis};
use futures::TryStreamExt;
use tokio::time::Instant;

use self::protocol::{Claimant, Others, Response, Step};
use super::{Bucket, Created};
use crate::key::Key;
use crate::limits::{CLAIM_DEAD_AFTER, CLAIM_POLL, CLAIM_TIMEOUT, CLAIM_WORK_MAX, LISTING_LAG_MAX};
use crate::object_store::Listed;
use crate::store_error::{Action, StoreError};
use crate::{ErrorKind, Result, ids};

/// Folder for claims, next to the claimed objects.
const FOLDER: &str = ".eyrie-claims";

impl Bucket {
    /// Writes an object unless the name exists, using claims in place of a conditional write.
    ///
    /// # Errors
    /// [`ErrorKind::Unconditional`] if the store's listings are too stale, [`ErrorKind::Unavailable`] if other writers claim the
    /// name for longer than [`CLAIM_TIMEOUT`], and any error of the store. If the write itself fails, the claim
    /// remains until it expires: the write may still take effect, and other writers must wait.
    pub(super) async fn create_claimed(&self, key: &str, bytes: Bytes) -> Result<Created> {
        let mut claims = Claims::of(self, key)?;
        let mut claimant = Claimant::new();
        let until = Instant::now() + CLAIM_TIMEOUT;
        loop {
            let step = claimant.step();
            if let Step::Done(created) = step {
                return Ok(created);
            }
            let outcome = if claimant.has_claimed() && step != Step::Withdraw && claims.is_late() {
                Ok(Response::Late)
            } else {
                claims.carry_out(step, key, &bytes, until).await
            };
            match outcome {
                Ok(response) => claimant.on_response(response),
                Err(error) => {
                    if claimant.has_claimed() && step != Step::Write {
                        claims.withdraw().await;
                    }
                    return Err(error);
                }
            }
        }
    }
}

/// The claims to one name, from the perspective of one writer.
struct Claims<'a> {
    bucket: &'a Bucket,
    /// The folder of the claims to this name.
    folder: String,
    own: Option<OwnClaim>,
    /// A lower bound of the store's time, and the local time at which it applied.
    clock: Option<(SystemTime, Instant)>,
    /// When each claim of other writers was first seen.
    seen: HashMap<String, Instant>,
}

/// This writer's claim.
struct OwnClaim {
    name: String,
    /// Time before it was written.
    since: Instant,
    /// Time after it was written.
    written: Instant,
}

impl<'a> Claims<'a> {
    fn of(bucket: &'a Bucket, key: &str) -> Result<Self> {
        let full = bucket.key(key, Action::Create)?;
        let parent = full.as_str().rfind('/').map_or("", |slash| &full.as_str()[..=slash]);
        let name = Sha256::of(full.as_str().as_bytes()).to_string();
        let folder = format!("{parent}{FOLDER}/{}/", &name[..16]);
        Ok(Self { bucket, folder, own: None, clock: None, seen: HashMap::new() })
    }

    async fn carry_out(&mut self, step: Step, key: &str, bytes: &Bytes, until: Instant) -> Result<Response> {
        match step {
            Step::Claim => self.claim().await?,
            Step::List => return Ok(Response::Others(self.others().await?)),
            Step::Rest => {
                if Instant::now() >= until {
                    let cause = "other writers hold a lock on this name, or a stopped writer left its lock";
                    return Err(self.error(StoreError::permanent(ErrorKind::Unavailable, cause)));
                }
                tokio::time::sleep(CLAIM_POLL).await;
            }
            Step::Read => {
                return match self.bucket.holds(key, bytes).await {
                    Ok(true) => Ok(Response::Taken(Created::Same)),
                    Ok(false) => Ok(Response::Taken(Created::Conflict)),
                    Err(error) if error.is_not_found() => Ok(Response::Free),
                    Err(error) => Err(error),
                };
            }
            Step::Write => {
                let written = tokio::time::timeout(self.left(), self.bucket.put(key, bytes.clone())).await;
                written.unwrap_or_else(|_| {
                    let cause = format!("no response within {} s", CLAIM_WORK_MAX.as_secs());
                    Err(self.error(StoreError::permanent(ErrorKind::Unavailable, cause)))
                })?;
            }
            Step::Withdraw => self.withdraw().await,
            Step::Done(_) => {}
        }
        Ok(Response::Ok)
    }

    /// Writes a claim. The names sort by time, as far as the writers' clocks agree, but any order is correct.
    async fn claim(&mut self) -> Result<()> {
        let name = format!("{:015}-{}", UnixMillis::now().unsigned(), ids::random_hex(8));
        let since = Instant::now();
        let text = Bytes::from(ids::writer_id().to_string());
        let key = self.key(&name);
        let put = || self.bucket.shared.body.put(&key, text.clone());
        self.bucket.attempts(Action::Create, key.as_str(), put).await?;
        self.own = Some(OwnClaim { name, since, written: Instant::now() });
        Ok(())
    }

    /// Deletes the own claim. If deletion is not permitted, it remains until it expires.
    async fn withdraw(&mut self) {
        if let Some(own) = self.own.take() {
            let key = self.key(&own.name);
            let _ = self.bucket.attempts(Action::Delete, key.as_str(), || self.bucket.shared.body.delete(&key)).await;
        }
    }

    /// Returns the other claims from a listing that is at least as recent as the own claim.
    async fn others(&mut self) -> Result<Others> {
        let mut listed = self.list().await?;
        if let Some(own) = &self.own {
            let own = own.name.clone();
            let began = Instant::now();
            let mut late = false;
            while !listed.iter().any(|(name, _)| *name == own) {
                if began.elapsed() >= LISTING_LAG_MAX {
                    return Err(self.error(stale()));
                }
                late = true;
                tokio::time::sleep(CLAIM_POLL).await;
                listed = self.list().await?;
            }
            if late {
                // Other claims may need as long to appear, plus a margin.
                tokio::time::sleep(began.elapsed() * 2).await;
                listed = self.list().await?;
            }
        }
        Ok(self.classify(&listed))
    }

    fn classify(&mut self, listed: &[(String, Option<SystemTime>)]) -> Others {
        let now = Instant::now();
        let own = self.own.as_ref();
        if let Some(own) = own
            && let Some((_, Some(modified))) = listed.iter().find(|(name, _)| *name == own.name)
        {
            self.clock = Some((*modified, own.written));
        }
        let mut found = Others::None;
        for (name, modified) in listed.iter().filter(|(name, _)| own.is_none_or(|own| own.name != *name)) {
            let seen = now - *self.seen.entry(name.clone()).or_insert(now);
            if seen.max(age(self.clock, *modified, now)) >= CLAIM_DEAD_AFTER {
                continue;
            }
            if own.is_none_or(|own| *name < own.name) {
                return Others::Earlier;
            }
            found = Others::Later;
        }
        found
    }

    async fn list(&self) -> Result<Vec<(String, Option<SystemTime>)>> {
        let shared = &self.bucket.shared;
        let listing = || async { shared.body.list(&self.folder).await?.try_collect::<Vec<_>>().await };
        let listed = match shared.attempts.run(listing).await {
            Err(fault) if fault.kind == ErrorKind::NotFound => Vec::new(),
            listed => listed.map_err(|fault| self.bucket.error(fault, Action::List, &self.folder))?,
        };
        let claims = listed.into_iter().filter_map(|listed| match listed {
            Listed::Object(entry) => Some((entry.key.strip_prefix(&self.folder)?.to_owned(), entry.stat.modified)),
            Listed::Unsupported { .. } => None,
        });
        Ok(claims.filter(|(name, _)| !name.is_empty()).collect())
    }

    fn key(&self, name: &str) -> Key {
        let (parent, own) = self.folder.split_at(self.folder.find(FOLDER).unwrap_or_default());
        Key::own(parent, &format!("{own}{name}"))
    }

    /// Remaining time in which the own claim permits a write.
    fn left(&self) -> Duration {
        self.own.as_ref().map_or(Duration::ZERO, |own| CLAIM_WORK_MAX.saturating_sub(own.since.elapsed()))
    }

    fn is_late(&self) -> bool {
        self.left().is_zero()
    }

    fn error(&self, fault: StoreError) -> super::Error {
        self.bucket.error(fault, Action::Create, &self.folder)
    }
}

/// Minimum age of a claim by the store's clock.
fn age(clock: Option<(SystemTime, Instant)>, modified: Option<SystemTime>, now: Instant) -> Duration {
    let (Some((then, at)), Some(modified)) = (clock, modified) else { return Duration::ZERO };
    (then + (now - at)).duration_since(modified).unwrap_or_default()
}

fn stale() -> StoreError {
    let cause = format!(
        "this object store does not support conditional writes, and its listings do not show a new object after {} s, \
         so two writers could overwrite each other. Nothing was written. Supported stores: a folder, AWS S3, MinIO \
         since RELEASE.2024-05-07, Ceph, GCS, Azure",
        LISTING_LAG_MAX.as_secs()
    );
    StoreError::permanent(ErrorKind::Unconditional, cause)
}
