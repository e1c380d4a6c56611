//! Random writes to a real store, and a model that computes the state after each revision by itself.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use eyrie_api::pb::{self, kv_client::KvClient, lease_client::LeaseClient};
use eyrie_tests::caller::{Caller, delete_op, put_op};
use eyrie_tests::load::Rng;

const KEYS: u64 = 120;

/// What a store knows about a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Pair {
    pub value: Vec<u8>,
    create_revision: i64,
    pub mod_revision: i64,
    version: i64,
    lease: i64,
}

pub(super) type Keys = BTreeMap<String, Pair>;

/// The true history of a store.
#[derive(Debug, Clone)]
pub(super) struct Model {
    /// Each change with its revision; `None` deletes the key.
    changes: Vec<(i64, String, Option<Pair>)>,
    pub keys: Keys,
    pub revision: i64,
    pub leases: BTreeSet<i64>,
    steps: i64,
}

impl Model {
    pub(super) fn new() -> Self {
        Self { changes: Vec::new(), keys: Keys::new(), revision: 1, leases: BTreeSet::new(), steps: 0 }
    }

    pub(super) fn keys_at(&self, revision: i64) -> Keys {
        let mut keys = Keys::new();
        for (_, key, pair) in self.changes.iter().take_while(|(at, ..)| *at <= revision) {
            match pair {
                Some(pair) => keys.insert(key.clone(), pair.clone()),
                None => keys.remove(key),
            };
        }
        keys
    }

    /// Whether a key had this value, or was absent, at `revision` or later.
    pub(super) fn had_since(&self, revision: i64, key: &str, value: Option<&[u8]>) -> bool {
        let changes = || self.changes.iter().filter(|(_, changed, _)| changed == key);
        let first = changes().rfind(|(at, ..)| *at <= revision).and_then(|(.., pair)| pair.as_ref());
        let later = changes().filter(|(at, ..)| *at > revision).map(|(.., pair)| pair.as_ref());
        later.chain([first]).any(|pair| pair.map(|pair| &pair.value[..]) == value)
    }

    /// Sends random requests of all kinds.
    pub(super) fn write(&mut self, caller: &Caller, rng: &mut Rng, requests: usize) -> Result<()> {
        for _ in 0..requests {
            self.steps += 1;
            let key = random_key(rng);
            let other = format!("other/{}", rng.below(KEYS / 4));
            let len = if rng.below(25) == 0 { 9000 } else { rng.below(500) as usize };
            let value: Vec<u8> = format!("step {} ", self.steps).bytes().cycle().take(12 + len).collect();

            match rng.below(20) {
                0 => self.delete(caller, &key, "")?,
                1 => self.delete(caller, &key, &format!("key/{:03}", key[4..].parse::<u64>()? + 3))?,
                2..=4 => {
                    caller.txn(pb::TxnRequest {
                        success: vec![put_op(&key, &value), put_op(&other, b"x")],
                        ..Default::default()
                    })?;
                    self.commit(vec![(key, Some((value, 0))), (other, Some((b"x".to_vec(), 0)))]);
                }
                5..=7 => self.compare_and_put(caller, [key, other], value, rng.below(2) as i64)?,
                8 => self.grant(caller, value)?,
                9 if self.leases.len() > 2 => self.revoke(caller)?,
                _ => self.put(caller, key, value, 0)?,
            }
        }
        ensure!(read_all(caller)? == (self.revision, self.keys.clone()), "the model differs from the intact store");
        Ok(())
    }

    pub(super) fn put(&mut self, caller: &Caller, key: String, value: Vec<u8>, lease: i64) -> Result<()> {
        let put = pb::PutRequest { key: key.clone().into(), value: value.clone().into(), lease, ..Default::default() };
        caller.call(|channel| async { KvClient::new(channel).put(put).await })?;
        self.commit(vec![(key, Some((value, lease)))]);
        Ok(())
    }

    pub(super) fn compact(&self, caller: &Caller) -> Result<()> {
        let request = pb::CompactionRequest { revision: self.revision - 10, physical: true };
        caller.call(|channel| async move { KvClient::new(channel).compact(request).await }).map(drop)
    }

    fn delete(&mut self, caller: &Caller, key: &str, end: &str) -> Result<()> {
        caller.txn(pb::TxnRequest { success: vec![delete_op(key, end)], ..Default::default() })?;
        let deleted = self.keys.keys().filter(|known| *known == key || (key..end).contains(&known.as_str()));
        self.commit(deleted.map(|key| (key.clone(), None)).collect());
        Ok(())
    }

    /// Puts the first key if its version is the expected one, and else the second. `error` makes the guess wrong.
    fn compare_and_put(
        &mut self,
        caller: &Caller,
        [key, other]: [String; 2],
        value: Vec<u8>,
        error: i64,
    ) -> Result<()> {
        let version = self.keys.get(&key).map_or(0, |pair| pair.version) + error;
        let target_union = Some(pb::compare::TargetUnion::Version(version));
        let compare = vec![pb::Compare { key: key.clone().into(), target_union, ..Default::default() }];
        caller.txn(pb::TxnRequest {
            compare,
            success: vec![put_op(&key, &value)],
            failure: vec![put_op(&other, &value)],
        })?;
        self.commit(vec![(if error == 0 { key } else { other }, Some((value, 0)))]);
        Ok(())
    }

    fn grant(&mut self, caller: &Caller, value: Vec<u8>) -> Result<()> {
        let id = self.steps;
        let request = pb::LeaseGrantRequest { ttl: 3600, id };
        caller.call(|channel| async move { LeaseClient::new(channel).lease_grant(request).await })?;
        self.leases.insert(id);
        self.put(caller, format!("session/{id}"), value, id)
    }

    fn revoke(&mut self, caller: &Caller) -> Result<()> {
        let Some(id) = self.leases.pop_first() else { return Ok(()) };
        caller.call(
            |channel| async move { LeaseClient::new(channel).lease_revoke(pb::LeaseRevokeRequest { id }).await },
        )?;
        self.commit(vec![(format!("session/{id}"), None)]);
        Ok(())
    }

    /// Applies the changes of one request: values with their leases, or deletions.
    fn commit(&mut self, changes: Vec<(String, Option<(Vec<u8>, i64)>)>) {
        self.revision += i64::from(!changes.is_empty());
        for (key, put) in changes {
            let (create_revision, version) =
                self.keys.remove(&key).map_or((self.revision, 1), |old| (old.create_revision, old.version + 1));
            let pair =
                put.map(|(value, lease)| Pair { value, create_revision, mod_revision: self.revision, version, lease });
            self.keys.extend(pair.clone().map(|pair| (key.clone(), pair)));
            self.changes.push((self.revision, key, pair));
        }
    }
}

/// The revision and all keys of a store.
pub(super) fn read_all(caller: &Caller) -> Result<(i64, Keys)> {
    let all = pb::RangeRequest { key: vec![0].into(), range_end: vec![0].into(), ..Default::default() };
    let response = caller
        .call(|channel| async { KvClient::new(channel).max_decoding_message_size(usize::MAX).range(all).await })?;

    let mut keys = Keys::new();
    for kv in response.kvs {
        let create_revision = kv.create_revision;
        let mod_revision = kv.mod_revision;
        let pair =
            Pair { value: kv.value.to_vec(), create_revision, mod_revision, version: kv.version, lease: kv.lease };
        keys.insert(kv.key.escape_ascii().to_string(), pair);
    }
    Ok((response.header.map_or(0, |header| header.revision), keys))
}

fn random_key(rng: &mut Rng) -> String {
    format!("key/{:03}", rng.below(KEYS))
}
