//! A model of several stores on the same hosts: disks are lost, snapshots are restored, forgotten members return, and
//! members restart in any order.
//!
//! It runs the real guard against rivals. Consensus is reduced to this: a store has a leader once a majority of its members
//! has run for an election.

use std::time::Duration;

use anyhow::{Result, ensure};
use eyrie_cluster::rivals::{Arrival, Contact, Credentials, Origin, OtherStore, OwnStore, RivalGuard};
use eyrie_state::{ClusterId, MemberId};
use eyrie_tests::load::Rng;

const HOSTS: usize = 5;
const TICK: Duration = Duration::from_millis(500);
const FAULTS: usize = 12;
/// Ticks between two faults: from within one election to longer than every wait of the guard.
const PAUSES: [u64; 8] = [0, 1, 4, 12, 25, 40, 90, 1300];
const ELECTION_TICKS: u64 = 3;
/// Ticks after its first start in which a store may still turn out to be an accident.
const TRIAL_TICKS: u64 = 21;
/// Ticks for which another store must have lacked a quorum to count as lost.
const LOST_TICKS: u64 = 22;
/// Ticks after which every block has ended whose cause is gone.
const HEALING_TICKS: u64 = 1300;

/// What happened in the runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RivalCounts {
    /// Members with data that stopped for a store that was restored to replace theirs.
    pub replaced: u64,
    /// Members that had founded an empty store beside a running one, and were blocked.
    pub blocked_accidents: u64,
    /// Restarts of such members.
    pub restarted_accidents: u64,
}

/// Runs one seed, and adds to `counts`.
///
/// # Errors
/// A guarantee was violated.
pub fn run_rivals(seed: u64, counts: &mut RivalCounts) -> Result<()> {
    let mut world = World { rng: Rng::new(seed), tick: 1, stores: Vec::new(), hosts: Default::default(), counts };
    world.create_store(&[0, 1, 2], None);
    world.stores[0].has_data = true;
    world.wait(2 * TRIAL_TICKS)?;

    for _ in 0..FAULTS {
        world.inject_fault()?;
        let pause = PAUSES[world.pick(PAUSES.len())];
        world.wait(pause)?;
    }
    world.restart_all()?;
    world.wait(HEALING_TICKS)?;
    world.check_healed()
}

struct Store {
    hosts: Vec<usize>,
    origin: Origin,
    has_data: bool,
    writes: i64,
    created: u64,
    /// The tick of its first quorum.
    first_served: Option<u64>,
    /// Since when a majority of its members runs.
    majority_since: Option<u64>,
    last_quorum: u64,
    /// Whether no store that lists one of its hosts had a quorum shortly before or during its trial.
    came_alone: bool,
}

#[derive(Clone, Copy)]
struct Volume {
    store: usize,
    arrival: Arrival,
    /// Whether the volume has an empty store of one member that was blocked for a store that lists its host.
    is_accident: bool,
}

struct Process {
    started: u64,
    guard: RivalGuard,
}

#[derive(Default)]
struct Host {
    volume: Option<Volume>,
    /// The volumes that were moved aside, and can be mounted again.
    forgotten: Vec<Volume>,
    process: Option<Process>,
}

struct World<'a> {
    rng: Rng,
    tick: u64,
    stores: Vec<Store>,
    hosts: [Host; HOSTS],
    counts: &'a mut RivalCounts,
}

impl Store {
    /// As in etcd, the ID of an initial member follows from its address.
    fn members(&self) -> Vec<MemberId> {
        self.hosts.iter().map(|host| MemberId(*host as u64 + 1)).collect()
    }

    fn cluster(&self) -> ClusterId {
        ClusterId(self.hosts.iter().map(|host| 1 << host).sum())
    }

    fn was_restored_to_replace(&self, old: &Self) -> bool {
        self.origin.created_ms > old.origin.created_ms
            && old.members().iter().any(|id| self.origin.replaces.contains(id))
    }
}

impl World<'_> {
    fn inject_fault(&mut self) -> Result<()> {
        let host = self.pick(HOSTS);
        match self.rng.below(8) {
            0 => self.hosts[host].process = None,
            1 => self.start(host),
            2 | 3 => self.restart_all()?,
            // the member loses its disk, and is started with only itself in its list
            4 => {
                self.hosts[host].volume = None;
                self.create_store(&[host], None);
            }
            5 | 6 => self.restore(host)?,
            _ => {
                let Host { volume, forgotten, process } = &mut self.hosts[host];
                if let Some(old) = forgotten.pop() {
                    forgotten.splice(0..0, volume.replace(old));
                    *process = None;
                    self.start(host);
                }
            }
        }
        Ok(())
    }

    /// Restores the store of a host: after its loss, or by mistake while it runs.
    fn restore(&mut self, host: usize) -> Result<()> {
        let Some(Volume { store, .. }) = self.hosts[host].volume else { return Ok(()) };
        if self.rng.below(3) > 0 {
            self.hosts.iter_mut().for_each(|host| host.process = None);
            self.wait(LOST_TICKS + 1)?;
        }
        let hosts =
            if self.rng.below(2) == 0 { vec![host] } else { (0..3).map(|next| (host + next) % HOSTS).collect() };
        self.create_store(&hosts, Some(store));
        Ok(())
    }

    fn create_store(&mut self, hosts: &[usize], restored_from: Option<usize>) {
        let source = restored_from.map(|source| &self.stores[source]);
        let origin = Origin {
            created_ms: self.stores.len() as u64 + 1,
            age: Duration::ZERO,
            began_empty: source.is_none(),
            replaces: source.map(Store::members).unwrap_or_default(),
        };
        let has_data = source.is_some_and(|source| source.has_data);
        let volume = Volume { store: self.stores.len(), arrival: Arrival::Alone, is_accident: false };
        self.stores.push(Store {
            hosts: hosts.to_vec(),
            origin,
            has_data,
            writes: 0,
            created: self.tick,
            first_served: None,
            majority_since: None,
            last_quorum: 0,
            came_alone: has_data,
        });

        for &host in hosts {
            let earlier = self.hosts[host].volume.replace(volume);
            self.hosts[host].forgotten.extend(earlier);
            self.hosts[host].process = None;
            self.start(host);
        }
    }

    fn restart_all(&mut self) -> Result<()> {
        self.hosts.iter_mut().for_each(|host| host.process = None);
        let mut stopped: Vec<usize> = (0..HOSTS).collect();
        while !stopped.is_empty() {
            let host = stopped.swap_remove(self.pick(stopped.len()));
            self.start(host);
            let pause = PAUSES[self.pick(PAUSES.len() - 1)];
            self.wait(pause)?;
        }
        Ok(())
    }

    fn start(&mut self, host: usize) {
        let (Some(volume), None) = (self.hosts[host].volume, &self.hosts[host].process) else { return };
        let store = &self.stores[volume.store];
        let own = self.view(volume.store);
        let origin = Origin { age: TICK * (self.tick - store.created) as u32, ..store.origin.clone() };
        let guard = RivalGuard::new(origin, store.first_served.is_none(), volume.arrival, &own);
        self.hosts[host].process = Some(Process { started: self.tick, guard });
        self.counts.restarted_accidents += u64::from(volume.is_accident);
    }

    fn wait(&mut self, ticks: u64) -> Result<()> {
        for _ in 0..ticks {
            self.tick += 1;
            (0..self.stores.len()).for_each(|store| self.elect(store));

            let first = self.pick(HOSTS);
            for host in (0..HOSTS).map(|next| (first + next) % HOSTS) {
                self.serve_client(host)?;
                self.check_for_rivals(host)?;
            }
        }
        Ok(())
    }

    fn elect(&mut self, index: usize) {
        let running = (0..HOSTS).filter(|host| self.store_at(*host) == Some(index)).count();
        let tick = self.tick;
        let store = &mut self.stores[index];
        store.majority_since = (running > store.hosts.len() / 2).then(|| store.majority_since.unwrap_or(tick));
        if self.has_quorum(index) {
            self.stores[index].last_quorum = tick;
            self.stores[index].first_served.get_or_insert(tick);
        }

        let store = &self.stores[index];
        let is_beginning = store.first_served.is_none_or(|first| tick <= first + 1);
        let is_beside = |(other_index, other): (usize, &Store)| {
            let shares_host = other.hosts.iter().any(|host| store.hosts.contains(host));
            other_index != index && shares_host && other.last_quorum + LOST_TICKS >= tick
        };
        if is_beginning && self.stores.iter().enumerate().any(is_beside) {
            self.stores[index].came_alone = false;
        }
    }

    /// Clients write to any member that lets them.
    fn serve_client(&mut self, host: usize) -> Result<()> {
        let (Some(volume), true) = (self.hosts[host].volume, self.serves(host)) else { return Ok(()) };
        ensure!(!volume.is_accident, "tick {}: the empty store on host {host} serves after it was blocked", self.tick);
        if self.rng.below(40) == 0 {
            let store = &mut self.stores[volume.store];
            (store.has_data, store.writes) = (true, store.writes + 1);
        }
        Ok(())
    }

    fn check_for_rivals(&mut self, host: usize) -> Result<()> {
        let (Some(index), Some(credentials)) = (self.store_at(host), self.ask(host)) else { return Ok(()) };
        let neighbors = self.list_neighbors(host);
        let mut found = Vec::new();
        for &(other_host, other, contact) in &neighbors {
            let url = other_host.to_string();
            let cluster = self.stores[other].cluster();
            found.extend(self.ask(other_host).map(|credentials| OtherStore { url, cluster, contact, credentials }));
        }

        let own = self.view(index);
        let now = self.uptime(host);
        let Host { volume: Some(volume), process: Some(process), .. } = &mut self.hosts[host] else { return Ok(()) };
        let was_blocked = process.guard.block().is_some();
        let was_late = matches!(volume.arrival, Arrival::Late(_));
        process.guard.update(&own, &credentials, &found, now);
        volume.arrival = process.guard.arrival();
        if was_blocked || process.guard.block().is_none() {
            return Ok(());
        }

        let store = &self.stores[index];
        let is_on_trial = store.first_served.is_none_or(|first| self.tick < first + TRIAL_TICKS);
        if !store.has_data || is_on_trial || was_late {
            volume.is_accident = store.origin.began_empty && store.hosts.len() == 1;
            self.counts.blocked_accidents += u64::from(volume.is_accident);
            return Ok(());
        }
        let has_successor = neighbors.iter().any(|(_, other, _)| self.stores[*other].was_restored_to_replace(store));
        ensure!(has_successor, "tick {}: host {host} has data, and stops for a store without proof", self.tick);
        self.counts.replaced += 1;
        Ok(())
    }

    /// With all members running for long: no member serves beside its successor, or empty beside data, and some data is served.
    fn check_healed(&self) -> Result<()> {
        let has_claim = |index: usize| self.stores[index].has_data && self.has_quorum(index);
        for host in (0..HOSTS).filter(|host| self.serves(*host)) {
            let Some(own) = self.store_at(host).map(|index| &self.stores[index]) else { continue };
            for (other_host, other, contact) in self.list_neighbors(host) {
                let is_rival = has_claim(other) && self.serves(other_host);
                let other = &self.stores[other];
                let is_replaced =
                    contact == Contact::AtMemberAddress && other.came_alone && other.was_restored_to_replace(own);
                ensure!(!is_rival || own.has_data && !is_replaced, "host {host} serves beside host {other_host}");
            }
        }

        let is_accident = |host: &usize| self.hosts[*host].volume.is_some_and(|volume| volume.is_accident);
        let with_claim: Vec<usize> =
            (0..HOSTS).filter(|host| self.store_at(*host).is_some_and(has_claim) && !is_accident(host)).collect();
        // a member that came late waits for the operator while a forgotten member calls it
        let is_late =
            |host: &usize| self.hosts[*host].volume.is_some_and(|volume| matches!(volume.arrival, Arrival::Late(_)));
        ensure!(
            with_claim.iter().all(is_late) || with_claim.iter().any(|host| self.serves(*host)),
            "no data is served"
        );
        Ok(())
    }

    /// The running members of other stores that share an address with the store of `host`: host, store and contact.
    fn list_neighbors(&self, host: usize) -> Vec<(usize, usize, Contact)> {
        let Some(own) = self.store_at(host) else { return Vec::new() };
        let mut neighbors = Vec::new();
        for other_host in 0..HOSTS {
            let Some(other) = self.store_at(other_host).filter(|other| *other != own) else { continue };
            if self.stores[own].hosts.contains(&other_host) {
                neighbors.push((other_host, other, Contact::AtMemberAddress));
            } else if self.stores[other].hosts.contains(&host) {
                neighbors.push((other_host, other, Contact::Calls));
            }
        }
        neighbors
    }

    fn ask(&mut self, host: usize) -> Option<Credentials> {
        let own = self.view(self.store_at(host)?);
        let now = self.uptime(host);
        Some(self.hosts[host].process.as_mut()?.guard.observe(&own, now))
    }

    fn view(&self, index: usize) -> OwnStore {
        let store = &self.stores[index];
        let has_leader = self.has_quorum(index);
        OwnStore {
            has_leader,
            is_empty: has_leader && !store.has_data,
            revision: Some(store.writes),
            members: store.members(),
        }
    }

    fn has_quorum(&self, index: usize) -> bool {
        let store = &self.stores[index];
        let election_ticks = if store.hosts.len() == 1 { 0 } else { ELECTION_TICKS };
        store.majority_since.is_some_and(|since| self.tick >= since + election_ticks)
    }

    fn serves(&self, host: usize) -> bool {
        let is_blocked = self.hosts[host].process.as_ref().is_some_and(|process| process.guard.block().is_some());
        !is_blocked && self.store_at(host).is_some_and(|index| self.has_quorum(index))
    }

    /// The store whose member runs on a host.
    fn store_at(&self, host: usize) -> Option<usize> {
        let Host { volume, process, .. } = &self.hosts[host];
        process.as_ref().and(volume.map(|volume| volume.store))
    }

    fn uptime(&self, host: usize) -> Duration {
        let ticks = self.hosts[host].process.as_ref().map_or(0, |process| self.tick - process.started);
        TICK * ticks as u32
    }

    fn pick(&mut self, count: usize) -> usize {
        self.rng.below(count as u64) as usize
    }
}
