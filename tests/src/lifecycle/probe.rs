//! Restores a point in time to a scratch folder, and compares keys and objects with the model.

use std::collections::BTreeSet;

use anyhow::{Context, Result};

use super::listing::Point;
use super::model::{State, is_modeled};
use super::snapshot_file::{self, StoreContent};
use super::violation::{require, violate};
use super::world::World;

/// The result of a restore that did not give wrong data.
pub(super) enum Probe {
    Restored(Restored),
    /// With the command and its output.
    Failed(String),
}

/// What a restore gave.
pub(super) struct Restored {
    pub(super) point: Point,
    /// The state of the model that has these keys.
    pub(super) state: State,
    pub(super) content: StoreContent,
    /// The required objects that are missing or wrong. Empty except after `--partial`.
    pub(super) wrong_objects: Vec<String>,
    /// The versions of the other required objects.
    pub(super) right_objects: BTreeSet<u64>,
    pub(super) summary: String,
}

impl World {
    /// Restores a point that `list` calls complete. Only damage that no command has seen excuses a failure.
    pub(super) fn probe_complete(&mut self, point: Point) -> Result<Probe> {
        // the keys that `list` names must be enough for the newest point
        let is_newest = self.oracle.listing.newest_if_complete() == Some(point) && self.damage.is_empty();
        let identities = if is_newest && !self.oracle.listing.has_unknown_recipients {
            self.listed_identities()
        } else {
            self.identities()
        };
        let probe = self.restore_completely(&format!("{}{identities}", flags_of(point)))?;

        if let Probe::Failed(summary) = &probe
            && self.damage.is_all_seen()
        {
            let lacks_key = identities != self.identities() && matches!(self.probe(point)?, Probe::Restored(_));
            let kind =
                if lacks_key { "list does not name a needed key" } else { "a complete point cannot be restored" };
            violate!(kind, "{point}\n{summary}{}", self.oracle.listing);
        }
        Ok(probe)
    }

    /// Restores a point, whatever `list` says of it.
    pub(super) fn probe(&mut self, point: Point) -> Result<Probe> {
        self.restore_completely(&format!("{}{}", flags_of(point), self.identities()))
    }

    /// Restores the point that the program chooses.
    pub(super) fn probe_latest(&mut self) -> Result<Probe> {
        self.restore_completely(&self.identities())
    }

    /// Restores for Milvus as a user would: without a point, and with only the keys that `list` names.
    pub(super) fn probe_default(&mut self) -> Result<Probe> {
        let has_only_named_keys = self.damage.is_empty() && !self.oracle.listing.has_unknown_recipients;
        let identities = if has_only_named_keys { self.listed_identities() } else { self.identities() };
        let probe = self.restore_with(&identities, false)?;
        if let Probe::Restored(Restored { wrong_objects, summary, .. }) = &probe {
            require!(wrong_objects.is_empty(), "a restore gives wrong objects", "{wrong_objects:#?}\n{summary}");
        }
        Ok(probe)
    }

    /// Restores what the archive has of a point.
    pub(super) fn probe_partially(&mut self, point: Point) -> Result<Probe> {
        self.restore_to_scratch(&format!("{} --partial{}", flags_of(point), self.identities()))
    }

    /// Restores a point of the replica.
    pub(super) fn probe_replica(&mut self, point: Point) -> Result<Probe> {
        self.restore_to_scratch(&format!("{} --archive {}{}", flags_of(point), self.replica_dir, self.identities()))
    }

    fn restore_completely(&mut self, flags: &str) -> Result<Probe> {
        let probe = self.restore_to_scratch(flags)?;
        if let Probe::Restored(Restored { point, state, content, wrong_objects, summary, .. }) = &probe {
            let listing = &self.oracle.listing;
            require!(
                wrong_objects.is_empty(),
                "a restore gives wrong objects",
                "{wrong_objects:#?}\n{summary}{listing}"
            );
            require!(content.needs_login || !state.needs_login, "a restored store needs no login", "{summary}");
            self.model.note_archived(state);
            self.oracle.note_restored(*point, state)?;
        }
        Ok(probe)
    }

    /// Restores the keys as they were, with these flags, each after a space.
    pub(super) fn restore_to_scratch(&mut self, flags: &str) -> Result<Probe> {
        self.restore_with(&format!(" --verbatim{flags}"), true)
    }

    fn restore_with(&mut self, flags: &str, is_verbatim: bool) -> Result<Probe> {
        let scratch = self.shell.dir.join("scratch");
        let _ = std::fs::remove_dir_all(&scratch);
        std::fs::create_dir(&scratch)?;
        let mut targets = format!("--to etcd-snapshot scratch/keys.db --to-bucket {}/bucket", scratch.display());
        // `list` calls a point complete whatever the row log has, and a verbatim restore writes no queue
        if self.queue.is_some() && !is_verbatim {
            targets += &format!(" --to-queue rocksmq://{}/queue", scratch.display());
        }
        let config = if flags.contains("--config") { "" } else { " --config eyrie.yaml" };
        let outcome = self.shell.run_unrecorded(&format!("backup restore{config} -w json {targets}{flags}"))?;
        let report = &outcome.event("done")["done"];
        if outcome.code != 0 && !(flags.contains("--partial") && report.is_object()) {
            return Ok(Probe::Failed(outcome.summary));
        }

        let summary = outcome.summary;
        let timeline = report["timeline"].as_i64().with_context(|| format!("no timeline in {summary}"))?;
        let point = Point { timeline, revision: report["revision"].as_i64().context("a revision")? };
        let is_requested = !flags.contains("--at") || flags.contains(&flags_of(point));
        require!(is_requested, "a restore gives another point", "{summary}");

        let mut content = snapshot_file::read(&std::fs::read(scratch.join("keys.db"))?)?;
        content.keys.retain(|key, _| is_modeled(key));
        let Some(state) = self.model.find(point.revision, &content.keys, is_verbatim).cloned() else {
            violate!(
                "a restore gives wrong keys",
                "the source never had these at {point}: {:?}\n{summary}",
                content.keys
            );
        };
        let mut wrong_objects = Vec::new();
        let mut right_objects = BTreeSet::new();
        for object in state.required_objects() {
            match std::fs::read(scratch.join("bucket").join(&object.name)) {
                Ok(bytes) if self.model.accepts(object, &bytes) => right_objects.extend([object.version]),
                Ok(bytes) => wrong_objects.push(format!("`{}` for `{}`", bytes.escape_ascii(), object.text())),
                Err(_) => wrong_objects.push(format!("nothing for `{}`", object.text())),
            }
        }
        Ok(Probe::Restored(Restored { point, state, content, wrong_objects, right_objects, summary }))
    }

    fn listed_identities(&self) -> String {
        let listed = self.keys.iter().enumerate().filter(|(_, key)| self.oracle.listing.recipients.contains(key));
        listed.map(|(index, _)| format!(" --identity {index}.key")).collect()
    }
}

pub(super) fn flags_of(point: Point) -> String {
    format!(" --timeline {} --at {}", point.timeline, point.revision)
}
