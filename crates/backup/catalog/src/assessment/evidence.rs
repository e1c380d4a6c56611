//! What an assessment is made from.

use std::collections::BTreeSet;

use super::{DamagedFiles, EvidenceDepth, Finding, Observations, Risk, Untested};
use crate::catalog::{Catalog, Damage, Reading};
use crate::names;
use crate::record::Drilled;
use crate::rows::RowGap;
use crate::verdict::{Protection, Verdict};

/// What one command has read.
#[derive(Debug, Clone, Default)]
pub struct Evidence {
    /// What the catalog says about the present; `None` if there is no catalog, or it cannot be read.
    pub protection: Option<Protection>,
    /// The other findings of the catalog, and those that the command has added.
    pub findings: Vec<Finding>,
    /// The standing risks that the user has accepted.
    pub accepted: BTreeSet<Risk>,
    /// The age of the oldest change that cannot be restored yet, if the command is the running backup. Its clock cannot
    /// be set, unlike the one in the catalog.
    pub lag_ms: Option<u64>,
}

impl Evidence {
    /// What a stored catalog says.
    pub fn of(reading: &Reading) -> Self {
        Self::of_catalog(&reading.catalog, &reading.damage)
    }

    /// Like `of`, for a catalog whose records have this damage.
    pub fn of_catalog(catalog: &Catalog, damage: &[Damage]) -> Self {
        let protection = catalog.protection();
        let mut findings: Vec<Finding> = damage.iter().cloned().map(Finding::CatalogDamaged).collect();
        findings.extend(find_recorded_damage(catalog, &protection).map(Finding::FilesDamaged));
        findings.extend(protection.restorable.iter().filter_map(|point| find_unknown_key(catalog, point)));
        findings.extend(catalog.open_drills().cloned().map(Finding::DrillFailed));
        findings.extend(find_doubt(catalog));
        findings.extend(find_queue_gap(catalog));
        if catalog.has_milvus() {
            findings
                .extend((!catalog.current().source.objects).then(|| Finding::Risk(Risk::MetadataOnly, String::new())));
            findings.extend(find_untested(catalog).map(Finding::Untested));
            findings.extend(catalog.has_only_local_key().then(|| Finding::Risk(Risk::LocalKey, String::new())));
        }
        Self { protection: Some(protection), findings, accepted: catalog.accepted_risks(), lag_ms: None }
    }

    /// Adds this process's observations, and the `stored` findings that say something new.
    pub fn add_observations(&mut self, own: &Observations, mut stored: Vec<Finding>) {
        let identify = |finding: &Finding| (finding.kind(), finding.subject());
        stored.retain(|one| self.findings.iter().all(|known| identify(known) != identify(one)));
        for finding in own.after(&stored) {
            if !self.findings.contains(&finding) {
                self.findings.push(finding);
            }
        }
    }
}

fn find_recorded_damage(catalog: &Catalog, protection: &Protection) -> Option<DamagedFiles> {
    let (path, what) = catalog.damaged().next()?;
    let is_data = |path: &str| {
        [names::FULL, names::TAIL, names::ROWS, names::OBJECTS, names::PACKS].iter().any(|data| path.starts_with(data))
    };
    let row_gap = protection.row_log.as_ref().and_then(|log| log.gap.as_ref());
    let affects_newest = !catalog.damaged().all(|(path, _)| is_data(path.as_str()))
        || protection.newest.as_ref().is_some_and(|newest| newest.describe_damage().is_some())
        || matches!(row_gap, Some(RowGap::Damaged { .. }));

    Some(DamagedFiles {
        affects_newest,
        count: catalog.damaged().count() as u64,
        example: format!("{path}: {what}"),
        depth: EvidenceDepth::Verification,
        is_frozen: false,
    })
}

/// Only a drill shows that the user has a key which the catalog cannot name.
fn find_unknown_key(catalog: &Catalog, point: &Verdict) -> Option<Finding> {
    if !point.keys.has_unknown_recipients {
        return None;
    }
    let unknown_since = catalog.find_unknown_key()?;
    let mut drills = catalog.drills().iter().filter(|drill| drill.seq > unknown_since);
    (!drills.any(|drill| drill.what.ok && drill.what.is_of_newest())).then_some(Finding::KeyUnknown)
}

/// A drill that has failed is a finding of its own.
fn find_untested(catalog: &Catalog) -> Option<Untested> {
    let Some(last) = catalog.drills().iter().rfind(|drill| drill.what.is_of_newest()) else {
        return Some(Untested::Never);
    };
    if !last.what.ok {
        // its failure may have been acknowledged
        return catalog.open_drills().next().is_none().then_some(Untested::Never);
    }
    // One of the recipients is enough for a restore, and the drill has used one of those that it names.
    let Some(tested) = last.what.scope.as_ref().and_then(|scope| scope.recipients.as_ref()) else {
        return Some(Untested::ByEarlierRelease);
    };
    let is_newly_encrypted = tested.is_empty() && !catalog.sealed_to().is_empty();
    if is_newly_encrypted || tested.iter().any(|key| !catalog.sealed_to().contains(key)) {
        return Some(Untested::KeysChanged);
    }
    let mut scopes = catalog.drills().iter().filter_map(|drill| drill.what.scope.as_ref());
    scopes.rfind(|scope| scope.is_newest && !scope.is_without_milvus)?.is_uncompared.then_some(Untested::NotCompared)
}

/// What the last drill that has restored the newest point in time did not understand.
fn find_doubt(catalog: &Catalog) -> Option<Finding> {
    let has_result = |drill: &&Drilled| drill.is_of_newest() && (drill.ok || drill.has_doubt());
    let drill = catalog.drills().iter().map(|past| &past.what).rfind(has_result).filter(|drill| drill.has_doubt())?;
    // the detail of a failed drill is its failure
    let detail = if drill.ok { &drill.detail } else { "the rows of a collection stayed unknown" };
    Some(Finding::NotUnderstood(format!("in the last drill, {detail}")))
}

/// The newest row log that has ended because the queue did not continue it.
fn find_queue_gap(catalog: &Catalog) -> Option<Finding> {
    let logs = &catalog.current().rows.logs;
    logs.iter().enumerate().rev().find_map(|(position, log)| {
        let continued_ms = logs.get(position + 1).map(|next| next.start.began_ms);
        // an upgrade of Milvus has lost nothing once the next log has begun
        let is_upgraded = log.is_upgraded && continued_ms.is_some();
        let is_explained = is_upgraded || log.has_ended_by_damage() || catalog.is_gap_acknowledged(log);
        if is_explained {
            return None;
        }
        let cause = log.lost.clone()?;
        Some(Finding::QueueGap { after_ms: log.mark.until_ms.min(log.mark.complete_ms), continued_ms, cause })
    })
}
