//! A model checker for all interleavings of two and three writers of one name, in a store without conditional writes.
//! Writers may crash between any two steps, also with a write in flight; responses may be lost; writers may pause until
//! their claims have expired; listings may be stale.

use std::collections::HashMap;

use super::protocol::{Claimant, Others, Response, Step};
use crate::bucket::Created;

const WRITERS_MAX: usize = 3;

/// A writer and its visible state.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Writer {
    claimant: Claimant,
    /// The process has crashed.
    dead: bool,
    /// A crashed process has a write in flight, which may still take effect.
    on_the_way: bool,
    claim: Claim,
    /// Claims of other writers in its listing, one bit each, and whether the listing contains its own.
    listing: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Claim {
    None,
    /// Valid, with its position among all claims.
    Valid(u8),
    Expired,
}

/// The store and its writers.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct World {
    /// The writer of the object, if it exists.
    name: Option<u8>,
    writers: Vec<Writer>,
}

/// Parameters of the model.
#[derive(Debug, Clone, Copy)]
struct Rules {
    writers: usize,
    /// Whether listings may be stale.
    old_listings: bool,
    /// Whether claims are ordered by time. Otherwise they are ordered by writer, as with diverging clocks.
    by_time: bool,
    /// Number of processes that may crash.
    deaths: usize,
}

impl World {
    fn new(rules: Rules) -> Self {
        assert!(rules.writers <= WRITERS_MAX);
        let writer =
            Writer { claimant: Claimant::new(), dead: false, on_the_way: false, claim: Claim::None, listing: 0 };
        Self { name: None, writers: vec![writer; rules.writers] }
    }

    /// The existing claims.
    fn claims(&self) -> u8 {
        (0..self.writers.len()).filter(|at| self.writers[*at].claim != Claim::None).map(|at| 1 << at).sum()
    }

    fn write(&mut self, by: usize) {
        let by = u8::try_from(by).unwrap();
        assert!(self.name.is_none_or(|before| before == by), "{by} overwrites: {self:#?}");
        self.name = Some(by);
    }

    /// Adds a claim after all others, or at its writer's position.
    fn claim(&mut self, by: usize, rules: Rules) {
        let place = if rules.by_time {
            let others = self.writers.iter().filter_map(|writer| match writer.claim {
                Claim::Valid(place) => Some(place + 1),
                _ => None,
            });
            others.max().unwrap_or(0)
        } else {
            u8::try_from(by).unwrap()
        };
        self.writers[by].claim = Claim::Valid(place);
        for writer in &mut self.writers {
            // A claim with a new name is in no stale listing.
            writer.listing &= !(1 << by);
        }
        self.forget_places(rules);
    }

    /// Normalizes positions, since only their order matters. This merges equivalent states.
    fn forget_places(&mut self, rules: Rules) {
        if !rules.by_time {
            return;
        }
        let mut places: Vec<u8> = self.writers.iter().filter_map(|writer| valid(writer.claim)).collect();
        places.sort_unstable();
        for writer in &mut self.writers {
            if let Claim::Valid(place) = &mut writer.claim {
                *place = u8::try_from(places.binary_search(place).unwrap()).unwrap();
            }
        }
    }

    fn others(&self, of: usize) -> Others {
        let own = valid(self.writers[of].claim);
        let mut found = Others::None;
        for (at, writer) in self.writers.iter().enumerate() {
            let listed = self.writers[of].listing & (1 << at) != 0;
            // A stale listing may contain a withdrawn claim.
            if at == of || !listed || writer.claim == Claim::Expired {
                continue;
            }
            if own.is_none_or(|own| valid(writer.claim).is_none_or(|other| other < own)) {
                return Others::Earlier;
            }
            found = Others::Later;
        }
        found
    }

    /// All successor states.
    fn next(&self, rules: Rules) -> Vec<Self> {
        let mut all = Vec::new();
        let deaths = self.writers.iter().filter(|writer| writer.dead).count();
        for at in 0..self.writers.len() {
            let change = |change: &dyn Fn(&mut Self)| {
                let mut next = self.clone();
                change(&mut next);
                next
            };
            let writer = &self.writers[at];
            if writer.on_the_way {
                all.push(change(&|next| {
                    next.write(at);
                    next.writers[at].on_the_way = false;
                }));
                all.push(change(&|next| next.writers[at].on_the_way = false));
            } else if valid(writer.claim).is_some() && (writer.dead || writer.claimant.step() != Step::Withdraw) {
                // A write in flight takes effect long before a claim expires.
                all.push(change(&|next| next.writers[at].claim = Claim::Expired));
            }
            if writer.dead {
                continue;
            }
            if rules.old_listings {
                all.push(change(&|next| next.writers[at].listing = next.claims()));
            }
            if deaths < rules.deaths && !matches!(writer.claimant.step(), Step::Done(_)) {
                all.push(change(&|next| {
                    next.writers[at].dead = true;
                    next.writers[at].on_the_way =
                        next.writers[at].claimant.step() == Step::Write && next.writers[at].claim != Claim::Expired;
                }));
            }
            all.extend(self.step(at, rules));
        }
        all.retain(|next| next != self);
        all
    }

    /// Performs the next step of an active writer.
    fn step(&self, at: usize, rules: Rules) -> Vec<Self> {
        let mut next = self.clone();
        let step = self.writers[at].claimant.step();
        let response = match step {
            Step::Done(_) => return Vec::new(),
            Step::Withdraw => {
                next.writers[at].claim = Claim::None;
                next.forget_places(rules);
                Response::Ok
            }
            // By the writer's own clock, its claim expires long before others ignore it.
            _ if self.writers[at].claim == Claim::Expired => Response::Late,
            Step::Claim => {
                next.claim(at, rules);
                Response::Ok
            }
            Step::List => {
                if !rules.old_listings {
                    next.writers[at].listing = self.claims();
                }
                if self.writers[at].claimant.has_claimed() && next.writers[at].listing & (1 << at) == 0 {
                    return Vec::new();
                }
                let others = next.others(at);
                if !rules.old_listings {
                    next.writers[at].listing = 0;
                }
                Response::Others(others)
            }
            Step::Read => match self.name {
                None => Response::Free,
                Some(by) if usize::from(by) == at => Response::Taken(Created::Same),
                Some(_) => Response::Taken(Created::Conflict),
            },
            Step::Write => {
                next.write(at);
                Response::Ok
            }
            Step::Rest => Response::Ok,
        };
        // The write takes effect, but its response is lost and it is repeated.
        let unanswered = (step == Step::Write).then(|| next.clone());
        next.writers[at].claimant.on_response(response);
        unanswered.into_iter().chain([next]).collect()
    }

    /// Checks the invariants of completed writers.
    fn check(&self) {
        let done = |at: usize| match self.writers[at].claimant.step() {
            Step::Done(created) => Some(created),
            _ => None,
        };
        for at in 0..self.writers.len() {
            let own = self.name == u8::try_from(at).ok();
            match done(at) {
                Some(Created::New | Created::Same) => assert!(own, "{at} believes that it wrote: {self:#?}"),
                Some(Created::Conflict) => assert!(self.name.is_some() && !own, "{at} met nobody: {self:#?}"),
                None => {}
            }
        }
    }

    fn is_over(&self) -> bool {
        self.writers.iter().all(|writer| writer.dead || matches!(writer.claimant.step(), Step::Done(_)))
    }
}

fn valid(claim: Claim) -> Option<u8> {
    match claim {
        Claim::Valid(place) => Some(place),
        _ => None,
    }
}

/// Explores all reachable states and returns their number.
fn explore(rules: Rules) -> usize {
    let first = World::new(rules);
    let mut known: HashMap<World, usize> = HashMap::from([(first.clone(), 0)]);
    let mut open = vec![first];
    let mut before = vec![Vec::new()];
    let mut over = Vec::new();
    while let Some(world) = open.pop() {
        let at = known[&world];
        world.check();
        if world.is_over() {
            over.push(at);
        }
        for next in world.next(rules) {
            let count = known.len();
            let to = *known.entry(next.clone()).or_insert(count);
            if to == count {
                before.push(Vec::new());
                open.push(next);
            }
            before[to].push(at);
        }
    }
    // Liveness: an end state is reachable from every state.
    let mut ends = vec![false; known.len()];
    while let Some(at) = over.pop() {
        if !std::mem::replace(&mut ends[at], true) {
            over.extend(&before[at]);
        }
    }
    if let Some((world, _)) = known.iter().find(|(_, at)| !ends[**at]) {
        panic!("nobody gets any further: {world:#?}");
    }
    known.len()
}

#[test]
fn of_two_writers_one_writes_whatever_happens() {
    for old_listings in [false, true] {
        for by_time in [false, true] {
            let worlds = explore(Rules { writers: 2, old_listings, by_time, deaths: 2 });
            println!("old listings: {old_listings}, by time: {by_time}: {worlds} worlds");
            assert!(worlds > 500, "{worlds}");
        }
    }
}

#[test]
fn of_three_writers_one_writes_whatever_happens() {
    for by_time in [false, true] {
        let worlds = explore(Rules { writers: 3, old_listings: false, by_time, deaths: 2 });
        println!("by time: {by_time}: {worlds} worlds");
        assert!(worlds > 10_000, "{worlds}");
    }
}
