//! Chooses the point in time of each collection, and reads its metadata there.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use eyrie_archive::detour::Detour;
use eyrie_archive::findings::{ChangeOutcome, ChangeWarning, CollectionWarning, Remedy, RowWarning, Warning};
use eyrie_archive::key_space::KeySpace;
use eyrie_archive::running_backup::is_backup_running;
use eyrie_archive::wording::name_part;
use eyrie_archive::{Archive, Error, ErrorKind, RequestedPoint, Result};
use eyrie_catalog::{Catalog, PointInTime, RestoreRequest, Scope, TimelineId};
use eyrie_milvus_formats::broadcast::BroadcastKind;
use eyrie_milvus_formats::ids::CollectionId;
use eyrie_milvus_formats::logical::CollectionName;
use eyrie_milvus_logical::restore::staged::{RunningMilvus, StagedCollection};
use eyrie_object_storage::progress::Reporter;

use super::copy::advise_on_archive;
use super::drops::{Drops, FoundDrop};
use super::metadata::{self, CollectionAtPoint};
use super::text::{check_name, refusal};
use super::unflushed::Until;
use super::{RestorePoint, Selection};
use crate::limits::{DROP_SERIES_PAUSE_MS, NAMES_SHOWN_MAX};
use crate::whole::step_back;

/// How long a restore waits for a running backup to archive a drop.
const DROP_ARCHIVED_WITHIN: Duration = Duration::from_secs(15);
/// The pause between two looks at the archive.
const DROP_POLL: Duration = Duration::from_secs(2);

/// A validated selection. Without a database, it is everything.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Wanted {
    pub(super) database: Option<String>,
    pub(super) collection: Option<String>,
    pub(super) partition: Option<String>,
}

/// Reads collections from an archive, and gathers what the user must know about them.
pub(super) struct Reader<'a> {
    pub(super) archive: &'a Archive,
    pub(super) catalog: Catalog,
    pub(super) wanted: Wanted,
    pub(super) warnings: Vec<Warning>,
    pub(super) notes: Vec<String>,
    /// Whether damage is accepted.
    pub(super) partial: bool,
    /// Whether the state before a drop or a truncate is wanted.
    pub(super) is_before_drop: bool,
    /// The IDs that were given to segments and logs from the row log.
    pub(super) used_ids: i64,
    /// The name under which a database is restored, if that is not its own.
    pub(super) new_database: Option<&'a str>,
    /// The `etcd.rootPath` of the Milvus, if it is configured.
    pub(super) root: Option<&'a str>,
}

impl Wanted {
    pub(super) fn of(selection: &Selection) -> Result<Self> {
        let (collection, partition) = match selection {
            Selection::Database(database) => {
                return Ok(Self { database: Some(check_name(database, "--database")?), ..Self::default() });
            }
            Selection::Collection(collection) => (collection, None),
            Selection::Partition { collection, partition } => (collection, Some(partition.clone())),
        };
        let CollectionName { database, name } = parse_name(collection, "default", "--collection")?;
        Ok(Self { database: Some(database), collection: Some(name), partition })
    }

    pub(super) fn has(&self, name: &CollectionName) -> bool {
        let is_in_database = self.database.as_ref().is_none_or(|database| *database == name.database);
        match &self.collection {
            Some(collection) => is_in_database && *collection == name.name,
            None => is_in_database && !StagedCollection::is_temporary(&name.name),
        }
    }

    /// Whether a change concerns the selection. One that renames a collection may hide its wanted name.
    pub(super) fn is_changed_by(&self, change: &ChangeWarning) -> bool {
        let name = change.collection.as_deref().and_then(|name| name.split_once('.'));
        change.change.kind == BroadcastKind::AlterCollection
            || name.is_some_and(|(database, name)| self.has(&CollectionName::new(database, name)))
    }

    fn describe(&self) -> String {
        match (&self.database, &self.collection, &self.partition) {
            (Some(database), Some(name), Some(partition)) => format!("partition {partition} of {database}.{name}"),
            (Some(database), Some(name), None) => format!("collection {database}.{name}"),
            (Some(database), None, _) => format!("collection in the database {database}"),
            (None, ..) => "collection".to_owned(),
        }
    }
}

/// Parses `NAME` or `DATABASE.NAME`.
pub(super) fn parse_name(text: &str, database: &str, flag: &str) -> Result<CollectionName> {
    let (database, name) = text.split_once('.').unwrap_or((database, text));
    Ok(CollectionName::new(&check_name(database, flag)?, &check_name(name, flag)?))
}

impl<'a> Reader<'a> {
    /// Reads the catalog.
    pub(super) async fn open(
        root: Option<&'a str>,
        archive: &'a Archive,
        wanted: Wanted,
        partial: bool,
    ) -> Result<Self> {
        let reading = archive.read_catalog().await?;
        let damage = reading.damage.first();
        let warning = damage.map(|damage| Warning::CatalogDamaged { example: Some(damage.to_string()) });
        let is_behind = reading.catalog.replica().is_some_and(|replica| replica.has_unfinished_round());
        let warnings = warning.or(is_behind.then_some(Warning::CopyUnfinished)).into_iter().collect();
        let catalog = reading.catalog;
        Ok(Self {
            archive,
            catalog,
            wanted,
            warnings,
            notes: Default::default(),
            partial,
            is_before_drop: Default::default(),
            used_ids: Default::default(),
            new_database: Default::default(),
            root,
        })
    }

    pub(super) fn warn(&mut self, collection: &CollectionName, warning: CollectionWarning) {
        self.warnings.push(Warning::Collection(collection.clone(), warning));
    }

    /// The wanted collections, by name; at least one. `milvus` tells of drops that the archive does not have yet.
    pub(super) async fn read(
        &mut self,
        at: RestorePoint,
        timeline: Option<TimelineId>,
        milvus: Option<&RunningMilvus>,
        reporter: &Reporter,
    ) -> Result<Vec<CollectionAtPoint>> {
        self.is_before_drop = at == RestorePoint::BeforeDrop;
        reporter.step(if self.is_before_drop { "searching the history for the drop" } else { "reading the metadata" });
        let read = self.read_once_archived(at, timeline, milvus).await;
        let mut collections = read.map_err(advise_on_archive)?;
        collections.sort_by_key(|collection| collection.archived.name());
        Ok(collections)
    }

    async fn read_at(&mut self, at: PointInTime, timeline: Option<TimelineId>) -> Result<Vec<CollectionAtPoint>> {
        if let Some(drop) = self.find_drop_after(at, timeline).await? {
            self.is_before_drop = true;
            return Ok(vec![self.read_before(&drop).await?]);
        }
        let (timeline, keys) = self.keys(at, timeline).await?;
        if at == PointInTime::Latest
            && let Some(collections) = self.read_consistent(timeline, &keys).await?
        {
            return Ok(collections);
        }
        self.read_from(at, timeline, &keys).await
    }

    async fn read_from(
        &mut self,
        at: PointInTime,
        timeline: TimelineId,
        keys: &KeySpace,
    ) -> Result<Vec<CollectionAtPoint>> {
        let instance = metadata::Instance::find(keys, timeline, self.root, &self.wanted)?;
        self.warnings.extend(instance.iter().filter_map(metadata::Instance::warning));

        let mut collections = Vec::new();
        if let Some(instance) = &instance {
            for (id, _) in instance.stored.collections().filter(|(_, name)| self.wanted.has(name)) {
                collections.push(instance.describe(id, &self.wanted)?);
            }
            self.add_unflushed(instance, Until::Point(at), &mut collections).await?;
        }
        if collections.is_empty() {
            let names = instance.iter().flat_map(|instance| instance.stored.collections());
            return Err(self.not_found(keys, names.map(|(_, name)| name.to_string()).collect()));
        }
        Ok(collections)
    }

    /// A running backup gets a moment to archive a drop or the writes that have just happened.
    async fn read_once_archived(
        &mut self,
        at: RestorePoint,
        timeline: Option<TimelineId>,
        milvus: Option<&RunningMilvus>,
    ) -> Result<Vec<CollectionAtPoint>> {
        let began = Instant::now();
        let warning_count = self.warnings.len();
        let note_count = self.notes.len();
        let is_unarchived = |warning: &Warning| {
            matches!(
                warning,
                Warning::Collection(_, CollectionWarning::DropNotArchived { .. })
                    | Warning::RowsOf(_, RowWarning::EndsEarly { gap: None, .. })
            )
        };

        // Milvus cannot be asked for a truncate, so only the archive shows one that has just happened.
        if self.is_before_drop && milvus.is_some() && is_backup_running(&self.catalog) {
            tokio::time::sleep(DROP_POLL).await;
            self.catalog = self.archive.read_catalog().await?.catalog;
        }
        let mut collections = self.read_now(at, timeline, milvus).await?;
        let mut known = None;
        while is_backup_running(&self.catalog)
            && began.elapsed() < DROP_ARCHIVED_WITHIN
            && self.warnings.iter().any(is_unarchived)
        {
            tokio::time::sleep(DROP_POLL).await;
            let newer = match &known {
                Some(known) => self.archive.read_newer_catalog(known).await?,
                None => Some(self.archive.read_catalog().await?),
            };
            // only a new record can change the result
            let Some(reading) = newer else { continue };

            self.catalog = reading.catalog.clone();
            known = Some(reading);
            self.warnings.truncate(warning_count);
            self.notes.truncate(note_count);
            collections = self.read_now(at, timeline, milvus).await?;
        }
        Ok(collections)
    }

    async fn read_now(
        &mut self,
        at: RestorePoint,
        timeline: Option<TimelineId>,
        milvus: Option<&RunningMilvus>,
    ) -> Result<Vec<CollectionAtPoint>> {
        match at {
            RestorePoint::At(at) => self.read_at(at, timeline).await,
            RestorePoint::BeforeDrop => self.read_before_drop(timeline, milvus).await,
        }
    }

    async fn read_before_drop(
        &mut self,
        timeline: Option<TimelineId>,
        milvus: Option<&RunningMilvus>,
    ) -> Result<Vec<CollectionAtPoint>> {
        if let Some(id) = timeline {
            self.catalog.required_timeline(id)?;
        }
        let mut drops = self.find_drops(timeline).await?;
        let mut collections =
            if drops.may_exist_again { self.read_unarchived_drops(timeline, milvus).await? } else { Vec::new() };
        if let Some(newest) = collections.first() {
            let is_recent = |drop: &FoundDrop| newest.at_ms.since(drop.at_ms) <= DROP_SERIES_PAUSE_MS;
            let continues_series = drops.last.first().is_some_and(is_recent);
            drops
                .last
                .retain(|drop| continues_series && collections.iter().all(|one| one.archived.name() != drop.name));
        }

        for drop in &drops.last {
            collections.push(self.read_before(drop).await?);
            if drop.is_truncate && milvus.is_some() && !is_backup_running(&self.catalog) {
                self.warn(&drop.name, CollectionWarning::TruncateMayBeOld(drop.at_ms));
            }
        }
        self.mention_earlier(&drops, &collections);
        if collections.is_empty() {
            let cause = format!("the archive has no record of a dropped or truncated {}", self.wanted.describe());
            return Err(Error::new(ErrorKind::NotRestorable, cause).advise(Remedy::SeeDrops));
        }
        Ok(collections)
    }

    /// The drops of the selection. The drop of a collection is that of a partition only if it still had that.
    async fn find_drops(&self, timeline: Option<TimelineId>) -> Result<Drops> {
        let mut ignored = Vec::new();
        let mut found = self.search_drops(timeline, &ignored).await?;
        while let Some(drop) = found.last.first()
            && self.lacks_partition(drop).await?
        {
            ignored.push(drop.id);
            let earlier = self.search_drops(timeline, &ignored).await?;
            // The error for this drop lists the partitions that there were.
            if earlier.last.is_empty() {
                break;
            }
            found = earlier;
        }
        Ok(found)
    }

    /// Whether this is the drop of a collection without the wanted partition.
    async fn lacks_partition(&self, drop: &FoundDrop) -> Result<bool> {
        let (Some(partition), false) = (&self.wanted.partition, drop.is_partition) else { return Ok(false) };
        let keys = self.read_keys_before(drop).await?;
        let instance = metadata::Instance::find(&keys, drop.timeline, Some(&drop.root), &self.wanted)?;
        Ok(instance.is_some_and(|instance| instance.stored.partition_id(drop.id, partition).is_none()))
    }

    /// The keys of the last revision before a drop, as they were.
    pub(super) async fn read_keys_before(&self, drop: &FoundDrop) -> Result<KeySpace> {
        let at = PointInTime::Revision(drop.before);
        self.archive.choose_metadata(&self.catalog, at, Some(drop.timeline)).await?.hold().await.keys().await
    }

    async fn read_before(&mut self, drop: &FoundDrop) -> Result<CollectionAtPoint> {
        // Only this collection is taken from the revision, so the unfinished drops of others do not matter.
        let is_own = |change: &ChangeWarning| change.change.collection == Some(drop.id);
        let (timeline, keys) = self.read_keys(PointInTime::Revision(drop.before), Some(drop.timeline), is_own).await?;
        let instance = metadata::Instance::find(&keys, timeline, Some(&drop.root), &self.wanted)?;
        let instance = instance.filter(|instance| instance.has(drop.id));
        let instance = instance.ok_or_else(|| self.not_found(&keys, Vec::new()))?;
        if !self.warnings.iter().any(|warning| matches!(warning, Warning::UnknownMetadata { .. })) {
            self.warnings.extend(instance.warning());
        }

        let mut collection = instance.describe(drop.id, &self.wanted)?;
        collection.has_later_removals = drop.has_earlier_removals;
        let aliases = &mut collection.archived.backup.aliases;
        aliases.extend(drop.aliases.iter().cloned());
        aliases.sort();
        aliases.dedup();
        let until = if drop.is_exact { Until::Drop(drop) } else { Until::Point(PointInTime::Revision(drop.before)) };
        self.add_unflushed(&instance, until, std::slice::from_mut(&mut collection)).await?;

        let at_ms = drop.at_ms;
        let partition = self.wanted.partition.clone();
        if !drop.is_exact {
            self.warn(&drop.name, CollectionWarning::DroppedInGap { partition, from_ms: keys.at_ms, to_ms: at_ms });
        } else if self.is_deletion(drop).await? {
            self.warn(&drop.name, CollectionWarning::KeyDeleted { partition, at_ms });
        } else {
            let name = name_part(&drop.name, partition.as_deref());
            let change = if drop.is_truncate { "truncate" } else { "drop" };
            self.notes.push(format!("the backup recorded the {change} of {name} at {at_ms}"));
        }
        Ok(collection)
    }

    /// What the newest point in time has, but is removing, or Milvus does not have. An earlier drop of the same name would be
    /// the wrong one.
    async fn read_unarchived_drops(
        &mut self,
        timeline: Option<TimelineId>,
        milvus: Option<&RunningMilvus>,
    ) -> Result<Vec<CollectionAtPoint>> {
        let (timeline, keys) = self.keys(PointInTime::Latest, timeline).await?;
        let mut begun = self.take_begun_drops();
        let Some(instance) = metadata::Instance::find(&keys, timeline, self.root, &self.wanted)? else {
            return Ok(Vec::new());
        };

        begun.extend(self.list_logged_drops(&instance).await?);

        let database = self.wanted.database.as_deref().unwrap_or_default();
        let mut live = BTreeMap::new();
        if let Some(milvus) = milvus {
            live.extend(
                milvus.collection_ids(database).await.map_err(refusal)?.into_iter().map(|(name, id)| (id, name)),
            );
        }

        let mut collections = Vec::new();
        for (id, name) in instance.stored.collections().filter(|(_, name)| self.wanted.has(name)) {
            let is_dropped = match (milvus, &self.wanted.partition, live.get(&id.0)) {
                _ if begun.contains(&id) => true,
                (None, ..) => false,
                (_, None, live_name) => live_name.is_none(),
                (Some(milvus), Some(partition), live_name) => {
                    let live_id = match live_name.map(|name| CollectionName::new(database, name)) {
                        Some(live_name) => milvus.partition_id(&live_name, partition).await.map_err(refusal)?,
                        None => None,
                    };
                    instance.stored.partition_id(id, partition).is_some_and(|id| Some(id) != live_id)
                }
            };
            if is_dropped {
                collections.push(instance.describe(id, &self.wanted)?);
                let partition = self.wanted.partition.clone();
                let warning = CollectionWarning::DropNotArchived {
                    partition,
                    until_ms: keys.at_ms,
                    has_begun: begun.contains(&id),
                };
                self.warnings.push(Warning::Collection(name.clone(), warning));
            }
        }
        self.add_unflushed(&instance, Until::Point(PointInTime::Latest), &mut collections).await?;
        Ok(collections)
    }

    /// The collections whose unfinished drop or truncate was taken back. That is what the user has asked for, and no warning.
    fn take_begun_drops(&mut self) -> BTreeSet<CollectionId> {
        let mut begun = BTreeSet::new();
        self.warnings.retain(|warning| {
            let Warning::Change(ChangeWarning { change, partition, outcome: ChangeOutcome::TakenBack(_), .. }) =
                warning
            else {
                return true;
            };
            if change.kind.removes_rows() && (partition.is_none() || *partition == self.wanted.partition) {
                begun.extend(change.collection);
            }
            false
        });
        begun
    }

    /// Names earlier drops that the user may have meant.
    fn mention_earlier(&mut self, drops: &Drops, collections: &[CollectionAtPoint]) {
        let mut left_out = BTreeSet::new();
        let mut larger = BTreeSet::new();
        let mut smaller = BTreeSet::new();
        for FoundDrop { name, rows, at_ms, timeline, before, last_time_before, is_truncate, .. } in &drops.earlier {
            let Some(later) = collections.iter().find(|collection| collection.archived.name() == *name) else {
                left_out.insert(name.to_string());
                continue;
            };
            let unflushed = later.unflushed.as_ref().map_or(0, |unflushed| unflushed.writes.inserts.cast_signed());
            if self.wanted.partition.is_some() || larger.contains(name) {
                continue;
            }
            if later.archived.backup.rows() + unflushed >= *rows {
                let note = match is_truncate {
                    true => format!("{name} was also truncated earlier, at {at_ms}"),
                    false => format!(
                        "an earlier collection {name} was dropped at {at_ms}; the most recent collection with this \
                         name is used"
                    ),
                };
                self.notes.extend(smaller.insert(name).then_some(note));
            } else {
                larger.insert(name);
                let time = last_time_before.filter(|_| later.unflushed.is_some());
                let moment = time.map_or(PointInTime::Revision(*before), PointInTime::Time);
                let point = RequestedPoint::named(moment, Some(*timeline));
                let database = self.new_database.map(str::to_owned);
                self.warn(
                    name,
                    CollectionWarning::EarlierWasLarger { dropped_ms: *at_ms, rows: *rows, point, database },
                );
            }
        }

        if !left_out.is_empty() {
            self.warnings.push(Warning::DroppedEarlier(Vec::from_iter(left_out)));
        }
    }

    /// The collections of a slightly earlier revision, if the binlogs of the newest one are ahead of the row log. `None` if
    /// they are not, or if the row log cannot replace them.
    async fn read_consistent(
        &mut self,
        timeline: TimelineId,
        newest: &KeySpace,
    ) -> Result<Option<Vec<CollectionAtPoint>>> {
        let Some(instance) = metadata::Instance::find(newest, timeline, self.root, &self.wanted)? else {
            return Ok(None);
        };
        let earlier = self.select_newest(&instance).await?.and_then(|rows| rows.consistent_revision);
        let Some(revision) = earlier else { return Ok(None) };
        let warnings = self.warnings.len();
        let notes = self.notes.len();

        let (_, keys) = self.keys(PointInTime::Revision(revision), Some(timeline)).await?;
        if let Some(note) = step_back((newest.revision, newest.iter()), (revision, keys.iter())) {
            let collections = self.read_from(PointInTime::Latest, timeline, &keys).await?;
            if collections.iter().all(|collection| collection.unflushed.is_some()) {
                self.notes.push(note);
                return Ok(Some(collections));
            }
        }

        self.warnings.truncate(warnings);
        self.notes.truncate(notes);
        Ok(None)
    }

    /// The keys of a point in time, without the steps of unfinished changes of the selection.
    pub(super) async fn keys(
        &mut self,
        at: PointInTime,
        timeline: Option<TimelineId>,
    ) -> Result<(TimelineId, KeySpace)> {
        self.read_keys(at, timeline, |_| true).await
    }

    async fn read_keys(
        &mut self,
        at: PointInTime,
        timeline: Option<TimelineId>,
        matters: impl Fn(&ChangeWarning) -> bool,
    ) -> Result<(TimelineId, KeySpace)> {
        let request = RestoreRequest { at, timeline, scope: Scope::MetadataOnly };
        let mut detour = Detour::new(self.archive, self.catalog.clone(), request);
        detour.review_known_damage().await?;
        let point = detour.archive.choose_metadata(&detour.catalog, at, timeline).await?;
        self.catalog = detour.catalog;
        self.warnings.extend(point.outage.map(|outage| Warning::InOutage { timeline: point.timeline, outage }));
        for note in point.notes.iter().map(ToString::to_string) {
            if !self.notes.contains(&note) {
                self.notes.push(note);
            }
        }

        let is_wanted = |change: &ChangeWarning| self.wanted.is_changed_by(change) && matters(change);
        // the reader finds its own way around damage, and warns of it
        let at = PointInTime::Revision(point.revision());
        let held = self.archive.choose_metadata(&self.catalog, at, Some(point.timeline)).await?.hold().await;
        let (keys, changes) = held.read_settled_keys(&self.catalog, is_wanted).await?;
        changes.into_iter().for_each(|change| change.add_to(&mut self.warnings));
        Ok((point.timeline, keys))
    }

    fn not_found(&self, keys: &KeySpace, mut names: Vec<String>) -> Error {
        let mut cause = format!("revision {} ({}) has no {}", keys.revision, keys.at_ms, self.wanted.describe());
        names.sort();
        if (1..=NAMES_SHOWN_MAX).contains(&names.len()) {
            cause += &format!(". It has only: {}", eyrie_text::printable(names.join(", ")));
        }
        let remedy = Remedy::SeeHistory { has_selection: self.wanted.database.is_some() };
        Error::new(ErrorKind::NotRestorable, cause).advise(remedy)
    }
}
