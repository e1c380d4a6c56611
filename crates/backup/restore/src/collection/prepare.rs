//! Makes the plan of a restore into a running Milvus: what the archive has, and what Milvus has under the target names.

use std::time::Instant;

use async_recursion::async_recursion as boxed;
use eyrie_archive::config::{Config, MilvusSection};
use eyrie_archive::findings::{CollectionWarning, PartitionSwap, Remedy, Warning};
use eyrie_archive::wording::plural;
use eyrie_archive::{Archive, Error, ErrorKind, RequestedPoint, Result};
use eyrie_catalog::{PointInTime, UnixMillis};
use eyrie_milvus_formats::logical::CollectionName;
use eyrie_milvus_logical::restore::staged::{RunningMilvus, StagedCollection, TargetState};
use eyrie_object_storage::progress::Reporter;

use super::contents::Contents;
use super::metadata::CollectionAtPoint;
use super::point::{Reader, Wanted, parse_name};
use super::text::{check_name, refusal};
use super::{CollectionPlan, CollectionRequest, PlannedCollection, RestorePoint, Selection, TargetAction};
use crate::render::Renderer;

/// The partition that every collection has.
const DEFAULT_PARTITION: &str = "_default";

/// A validated restore. Nothing is changed yet.
#[derive(Debug)]
pub struct PreparedCollections {
    pub(super) plan: CollectionPlan,
    /// In the order of the plan.
    pub(super) jobs: Vec<(StagedCollection, Contents)>,
    pub(super) archive: Archive,
    pub(super) milvus: RunningMilvus,
    pub(super) renderer: Renderer,
    pub(super) began: Instant,
}

/// Compares collections with what Milvus has.
struct Planner<'a> {
    request: &'a CollectionRequest,
    milvus: &'a RunningMilvus,
    reader: Reader<'a>,
}

impl PreparedCollections {
    pub fn plan(&self) -> &CollectionPlan {
        &self.plan
    }
}

/// Reads the metadata of the selection, checks that the archive has its binlogs, and asks Milvus about the target
/// names. Writes only temporary files.
///
/// # Errors
/// What is missing or conflicting, and how to correct the request.
#[boxed(?Send)]
pub async fn prepare(
    config: &Config,
    archive: &Archive,
    request: CollectionRequest,
    reporter: &Reporter,
) -> Result<PreparedCollections> {
    let renderer = request.renderer.clone();
    let planned = plan_all(config, archive, request, reporter).await;
    // the plan keeps the archive, but needs no file of the row log
    archive.row_cache.clear();
    planned.map_err(|error| renderer.complete(error))
}

async fn plan_all(
    config: &Config,
    archive: &Archive,
    request: CollectionRequest,
    reporter: &Reporter,
) -> Result<PreparedCollections> {
    let began = Instant::now();
    let wanted = Wanted::of(&request.selection)?;
    target_name(&request, &CollectionName::new("", "any"))?;
    let milvus = connect(config, &request).await?;

    reporter.step("reading the catalog");
    let mut reader = Reader::open(config.milvus_root(), archive, wanted, request.partial).await?;
    if let Selection::Database(_) = request.selection {
        reader.new_database = request.new_name.as_deref();
    }
    let found = reader.read(request.at, request.timeline, Some(&milvus), reporter).await?;
    let mut planner = Planner { request: &request, milvus: &milvus, reader };
    let mut found = planner.leave_out_existing(found).await?;
    if let Err(error) = planner.adopt_later_settings(&mut found).await {
        let text = format!(
            "the latest grants and replica settings cannot be read, so those of the selected point in time may be \
             used instead: {}",
            error.what()
        );
        planner.reader.warnings.push(Warning::Reported(text));
    }

    let mut collections = Vec::new();
    let mut jobs = Vec::new();
    for mut contents in planner.reader.find_binlogs(found, reporter).await? {
        contents.check_convertible(archive, reporter).await?;
        planner.reader.outlast_ttl(&mut contents).await?;
        if milvus.keeps_order_of_imports() {
            contents.count_live_rows(archive, |_| ()).await;
        } else {
            planner.reader.count_newest_rows(&mut contents).await?;
        }
        contents.apply_warnings(&planner.reader.warnings, request.at);
        let (job, planned) = planner.plan(&mut contents).await?;
        collections.push(planned);
        jobs.push((job, contents));
    }

    let Reader { warnings, notes, .. } = planner.reader;
    let warnings = request.renderer.bind(warnings);
    let from = archive.to_string();
    let plan = CollectionPlan { from, milvus: milvus.place().to_owned(), collections, warnings, notes };
    Ok(PreparedCollections { plan, jobs, archive: archive.clone(), milvus, renderer: request.renderer, began })
}

async fn connect(config: &Config, request: &CollectionRequest) -> Result<RunningMilvus> {
    let Some(section) = &config.milvus else {
        return Err(Error::new(
            ErrorKind::Config,
            "Milvus's bucket is not configured, but Milvus must import the rows from there",
        )
        .advise("add the section `milvus` with `bucket` and `address`, or pass --bucket and --milvus-address"));
    };
    require_address(config)?;
    let local_path = request.local_path.as_deref();
    let connected =
        RunningMilvus::connect(section.connection()?, &section.bucket, &section.root_path, local_path).await;
    connected.map_err(refuse_connection)
}

/// The section `milvus`, if it has an address.
pub(super) fn require_address(config: &Config) -> Result<&MilvusSection> {
    config.milvus.as_ref().filter(|section| section.address.is_some()).ok_or_else(|| match config.milvus {
        Some(_) => Error::new(ErrorKind::Config, "the address of Milvus is not configured")
            .advise("set `milvus.address`, or pass --milvus-address HOST:PORT"),
        None => Error::new(ErrorKind::Config, "Milvus's bucket is not configured")
            .advise("pass --config FILE with a section `milvus`, or --bucket ADDRESS and --milvus-address HOST:PORT"),
    })
}

pub(super) fn refuse_connection(error: eyrie_milvus_logical::Error) -> Error {
    refusal(error)
        .advise("check that Milvus is running. Then check the address, user and TLS settings in the section `milvus`")
}

fn target_name(request: &CollectionRequest, source: &CollectionName) -> Result<CollectionName> {
    match (&request.new_name, &request.selection) {
        (None, _) => Ok(source.clone()),
        (Some(database), Selection::Database(_)) => {
            Ok(CollectionName::new(&check_name(database, "--as")?, &source.name))
        }
        (Some(name), _) => parse_name(name, &source.database, "--as"),
    }
}

impl Planner<'_> {
    /// Of a database, the collections that Milvus has stay as they are, unless they are to be replaced.
    async fn leave_out_existing(&mut self, found: Vec<CollectionAtPoint>) -> Result<Vec<CollectionAtPoint>> {
        if !matches!(self.request.selection, Selection::Database(_)) || self.request.replace {
            return Ok(found);
        }
        let mut wanted = Vec::new();
        let mut existing = Vec::new();
        for collection in found {
            let target = target_name(self.request, &collection.archived.name())?;
            let job = StagedCollection::new(collection.archived.clone(), target);
            if self.milvus.is_taken(&job).await.map_err(refusal)? {
                existing.push(job.target.to_string());
            } else {
                wanted.push(collection);
            }
        }

        if wanted.is_empty() {
            let cause = format!("Milvus already has every collection of this database: {}", existing.join(", "));
            return Err(Error::new(ErrorKind::Request, cause).advise(Remedy::RenameOrReplace(self.other_name())));
        }
        if !existing.is_empty() {
            self.reader.warnings.push(Warning::Existing(existing));
        }
        Ok(wanted)
    }

    async fn adopt_later_settings(&self, found: &mut [CollectionAtPoint]) -> Result<()> {
        let Wanted { database: Some(database), partition: None, .. } = &self.reader.wanted else { return Ok(()) };
        if self.request.new_name.is_some() {
            return Ok(());
        }
        if self.request.replace {
            self.reader.adopt_present_load(found).await?;
        }

        let live = self.milvus.collection_ids(database).await.map_err(refusal)?;
        let is_gone = |one: &&mut CollectionAtPoint| live.values().all(|id| *id != one.archived.backup.collection_id);
        let mut dropped: Vec<_> = found.iter_mut().filter(is_gone).collect();
        if dropped.is_empty() || self.reader.is_before_drop {
            return Ok(());
        }
        self.reader.adopt_last_grants(&mut dropped, self.request.timeline).await
    }

    async fn plan(&mut self, contents: &mut Contents) -> Result<(StagedCollection, PlannedCollection)> {
        let source = contents.at_point.archived.name();
        let target = target_name(self.request, &source)?;
        let is_renamed = target != source;
        let backup = &mut contents.at_point.archived.backup;
        let has_same_aliases =
            self.reader.wanted.collection.is_none() || !is_renamed && self.reader.wanted.partition.is_none();
        if !has_same_aliases && !backup.aliases.is_empty() {
            // Applications must not reach a copy, or a part of the rows.
            let aliases = std::mem::take(&mut backup.aliases).join(", ");
            self.reader.notes.push(format!("the aliases of {source} are not changed: {aliases}"));
        }

        let partition = if is_renamed { None } else { self.reader.wanted.partition.clone() };
        let mut job = StagedCollection {
            partition,
            replace: self.request.replace,
            ..StagedCollection::new(contents.at_point.archived.clone(), target)
        };
        let (state, warnings) = self.milvus.inspect(&job).await.map_err(refusal)?;
        self.reader.warnings.extend(warnings.into_iter().map(Warning::Reported));
        let mut planned = PlannedCollection { target: job.target.to_string(), ..contents.planned() };

        planned.action = match state {
            TargetState::Free => TargetAction::Create,
            TargetState::Taken => {
                planned.load |= self.plan_replacement(&mut job, contents).await?;
                TargetAction::Replace
            }
            TargetState::LacksPartition | TargetState::PartitionBegun => {
                planned.load = self.milvus.rows_and_load(&job.target).await.map_err(refusal)?.1;
                planned.indexes.clear();
                self.explain_present_ttl(&job.target);
                if state == TargetState::PartitionBegun { TargetAction::Resume } else { TargetAction::AddPartition }
            }
            TargetState::Renamed => {
                self.reader.warn(&job.target, CollectionWarning::AlreadyRestored);
                TargetAction::Resume
            }
            TargetState::PartitionTaken => return Err(self.partition_taken(&job, contents)),
        };

        if is_renamed || matches!(state, TargetState::LacksPartition | TargetState::PartitionBegun) {
            job.source.grants.clear();
        }
        planned.grants = job.source.grants.iter().map(ToString::to_string).collect();
        if !planned.grants.is_empty() && self.milvus.deletes_grants_twice() {
            self.reader.notes.push(format!(
                "some hours after a drop, Milvus deletes the grants on the name {} again. Keep the agent running \
                 with `milvus.address` set: the agent then restores the grants",
                job.target
            ));
        }
        Ok((job, planned))
    }

    /// A partition does not bring its TTL along.
    fn explain_present_ttl(&mut self, target: &CollectionName) {
        for warning in &mut self.reader.warnings {
            if let Warning::Collection(_, CollectionWarning::Expires(_)) = warning {
                *warning = Warning::Reported(format!(
                    "if {target} still has a TTL, older rows are left out. To keep them, first set its property \
                     collection.ttl.seconds to 0"
                ));
            }
        }
    }

    /// Checks that the existing collection may be replaced. Returns whether its replacement is loaded because it is.
    async fn plan_replacement(&mut self, job: &mut StagedCollection, contents: &Contents) -> Result<bool> {
        let target = &job.target;
        let (rows, is_loaded) = self.milvus.rows_and_load(target).await.map_err(refusal)?;
        if !self.request.replace {
            let cause = format!("Milvus already has a collection {target}, with {}", plural(rows, "flushed row"));
            return Err(Error::new(ErrorKind::Request, cause).advise(Remedy::RenameOrReplace(self.other_name())));
        }
        if !contents.at_point.verdict.is_complete() {
            let why =
                contents.at_point.verdict.doubt.as_deref().unwrap_or("the collection in the archive is incomplete");
            let cause = format!("{target} cannot be replaced, because {why}");
            return Err(Error::new(ErrorKind::Request, cause).advise(Remedy::RestoreBeside(self.other_name())));
        }

        self.reader.warn(target, CollectionWarning::Replaced(rows));
        if self.milvus.supports_snapshots() {
            self.reader.warn(target, CollectionWarning::SnapshotsStay);
        }
        for field in self.milvus.adapt_replacement(job).await.map_err(refusal)? {
            self.reader.notes.push(format!("{field} had no index at this point in time, so it gets its current index"));
        }
        Ok(is_loaded)
    }

    /// The commands name the revision: once the partition is dropped, the latest one no longer has it.
    fn partition_taken(&self, job: &StagedCollection, contents: &Contents) -> Error {
        let partition = job.partition.as_deref().unwrap_or_default();
        let point = &contents.at_point;
        // a revision has the writes until the next one: perhaps the delete that is to be undone, or not all before a drop
        let moment = match (self.request.at, &point.unflushed) {
            (RestorePoint::At(at), Some(_)) => at,
            (RestorePoint::BeforeDrop, Some(rows)) if !point.has_later_removals => {
                PointInTime::Time(UnixMillis(rows.writes.until_ms.0 - 1))
            }
            _ => PointInTime::Revision(point.revision),
        };
        let moment = if moment == PointInTime::Latest { PointInTime::Revision(point.revision) } else { moment };
        let point = RequestedPoint::named(moment, Some(point.timeline));

        let swap = match partition {
            _ if !contents.at_point.verdict.is_complete() => PartitionSwap::Never,
            DEFAULT_PARTITION => PartitionSwap::WithCollection,
            _ => PartitionSwap::AfterDrop,
        };
        let cause = format!("{} already has a partition {partition}, and Milvus cannot swap partitions", job.target);
        Error::new(ErrorKind::Request, cause).advise(Remedy::PlacePartition {
            point,
            other_name: self.other_name(),
            swap,
        })
    }

    fn other_name(&self) -> String {
        let Wanted { database, collection, .. } = &self.reader.wanted;
        let name = self.request.new_name.as_ref().or(collection.as_ref()).or(database.as_ref());
        format!("{}_before", name.map_or("", String::as_str))
    }
}
