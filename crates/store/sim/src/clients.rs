//! Simulated clients. Each sends one request at a time and records the outcome.

use std::collections::BTreeMap;

use anyhow::Result;
use bytes::Bytes;
use eyrie_state::{
    Command, CommandResponse, Compare, CompareResult, CompareTarget, DeleteRange, KeyRange, KeyValue, Op as Operation,
    OpOutput, Put, Range, Revision, Txn,
};
use eyrie_tests::history::names::{PREFIX, PREFIX_END, key_of, name, text, value_of};
use eyrie_tests::history::{Answer, Call, Key, Op, Outcome, Pair, Value};
use eyrie_tests::load::Rng;

use crate::limits::REQUEST_BYTES_MAX;
use crate::member::{Reply, Request, RequestId};
use crate::network::Time;

/// Number of keys shared by all clients: few, so that requests conflict.
const KEYS: u64 = 8;
/// Fills a large value.
const PADDING: u8 = b'~';

#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) number: usize,
    /// The member that receives its requests.
    pub(crate) member: u64,
    /// The last known value of each key.
    seen: BTreeMap<Key, Pair>,
    in_flight: Option<InFlight>,
    /// Some of its values are as large as a request may be.
    has_large_values: bool,
}

/// A request without a response.
#[derive(Debug)]
struct InFlight {
    id: RequestId,
    call: Call,
    serializable: bool,
    sent: Time,
}

impl Client {
    pub(crate) fn new(number: usize, member: u64, has_large_values: bool) -> Self {
        Self { number, member, seen: BTreeMap::new(), in_flight: None, has_large_values }
    }

    /// Chooses the next request. Written values are unique: they continue from `last_value`.
    pub(crate) fn next_request(&mut self, id: RequestId, now: Time, last_value: &mut Value, rng: &mut Rng) -> Request {
        let (call, serializable) = self.choose(last_value, rng);
        let request = match &call {
            Call::Write(changes) if changes.len() > 1 => propose(Command::Txn(Txn {
                success: changes.iter().map(|(key, value)| change(*key, *value)).collect(),
                ..Txn::default()
            })),
            Call::Write(changes) => match change(changes[0].0, changes[0].1) {
                Operation::Put(put) if self.has_large_values && rng.below(10) == 0 => {
                    let mut value = put.value.to_vec();
                    value.resize(REQUEST_BYTES_MAX - rng.below(2) as usize * REQUEST_BYTES_MAX / 2, PADDING);
                    propose(Command::Put(Put { value: value.into(), ..put }))
                }
                Operation::Put(put) => propose(Command::Put(put)),
                Operation::DeleteRange(delete) => propose(Command::DeleteRange(delete)),
                Operation::Range(_) | Operation::Txn(_) => unreachable!("a change is a put or a delete"),
            },
            Call::Swap { key, modified, to, .. } => propose(Command::Txn(Txn {
                compare: vec![Compare {
                    keys: KeyRange::One(name(*key)),
                    result: CompareResult::Equal,
                    target: CompareTarget::Mod(*modified),
                }],
                success: vec![change(*key, *to)],
                failure: vec![Operation::Range(Range::one(name(*key)))],
            })),
            Call::Read(key) => Request::Read { range: Range::one(name(*key)), serializable },
            Call::ReadAll => Request::Read { range: all(None), serializable },
            Call::ReadAllAt(at) => Request::Read { range: all(Some(*at)), serializable },
        };
        self.in_flight = Some(InFlight { id, call, serializable, sent: now });
        request
    }

    fn choose(&self, last_value: &mut Value, rng: &mut Rng) -> (Call, bool) {
        let key = rng.below(KEYS) as Key;
        let mut value = || {
            *last_value += 1;
            Some(*last_value)
        };
        let call = match rng.below(20) {
            0..6 => Call::Write(vec![(key, value())]),
            6 => Call::Write(vec![(key, None)]),
            7 => Call::Write((0..3).map(|n| ((key + n) % KEYS as Key, value())).collect()),
            8..12 => {
                let seen = self.seen.get(&key);
                let (modified, saw) = seen.map_or((0, None), |pair| (pair.modified, Some(pair.value)));
                let to = if modified == 0 || rng.below(5) > 0 { value() } else { None };
                Call::Swap { key, modified, saw, to }
            }
            12..16 => Call::Read(key),
            16..18 => Call::ReadAll,
            18 => return (Call::ReadAll, true),
            _ => {
                let newest = self.seen.values().map(|pair| pair.modified).max().unwrap_or(1);
                return (Call::ReadAllAt(newest), true);
            }
        };
        (call, false)
    }

    /// Whether a request is in flight.
    pub(crate) fn is_waiting(&self) -> bool {
        self.in_flight.is_some()
    }

    /// Whether this request is in flight.
    pub(crate) fn is_waiting_for(&self, request: RequestId) -> bool {
        self.in_flight.as_ref().is_some_and(|in_flight| in_flight.id == request)
    }

    /// Processes a response. Returns `None` if it does not belong to the request in flight.
    pub(crate) fn handle_response(&mut self, request: RequestId, reply: Reply, now: Time) -> Result<Option<Op>> {
        let Some(in_flight) = self.in_flight.take_if(|in_flight| in_flight.id == request) else { return Ok(None) };
        let InFlight { call, serializable, sent, .. } = in_flight;
        let outcome = match reply {
            Reply::Unknown | Reply::Renewed(_) => Outcome::Unknown,
            Reply::Refused(reason) => Outcome::Refused(reason),
            Reply::Read(revision, answer) => {
                let pairs = answer.kvs.iter().map(pair).collect::<Result<_>>()?;
                Outcome::Done(Answer { revision, wrote: false, pairs })
            }
            Reply::Applied(applied) => match applied.outcome {
                Err(error) => Outcome::Refused(error.to_string()),
                Ok(response) => Outcome::Done(answer(applied.revision, &response)?),
            },
        };
        if let Outcome::Done(answer) = &outcome {
            self.seen.extend(answer.pairs.iter().map(|pair| (pair.key, *pair)));
        }
        // The history checks use nanoseconds.
        let asked = sent * 1000;
        let answered = now * 1000;
        Ok(Some(Op { client: self.number, call, serializable, asked, answered, outcome }))
    }
}

fn propose(command: Command) -> Request {
    Request::Propose { command: command.encode(), change: None }
}

fn change(key: Key, value: Option<Value>) -> Operation {
    match value {
        Some(value) => Operation::Put(Put { key: name(key), value: text(value), ..Put::default() }),
        None => Operation::DeleteRange(DeleteRange { keys: KeyRange::One(name(key)), prev_kv: false }),
    }
}

/// A range over all keys.
pub(crate) fn all(at: Option<i64>) -> Range {
    let keys = KeyRange::Span(Bytes::from_static(PREFIX), Bytes::from_static(PREFIX_END));
    Range { revision: at.map(Revision), ..Range::of(keys) }
}

fn answer(revision: Revision, response: &CommandResponse) -> Result<Answer> {
    let mut answer = Answer { revision: revision.0, wrote: true, pairs: vec![] };
    match response {
        CommandResponse::DeleteRange { deleted, .. } => answer.wrote = *deleted > 0,
        CommandResponse::Txn(txn) => {
            answer.wrote = txn.succeeded;
            for one in &txn.answers {
                if let OpOutput::Range { answer: found, .. } = one {
                    answer.pairs = found.kvs.iter().map(pair).collect::<Result<_>>()?;
                }
            }
        }
        _ => {}
    }
    Ok(answer)
}

/// Converts a key-value pair for the history checks.
pub(crate) fn pair(kv: &KeyValue) -> Result<Pair> {
    Ok(Pair {
        key: key_of(&kv.key)?,
        value: value_of(kv.value.split(|byte| *byte == PADDING).next().unwrap_or_default())?,
        created: kv.create_revision,
        modified: kv.mod_revision,
        version: kv.version,
    })
}
