//! Chooses the point in time of each collection, and reads its metadata there.

use std::collections::{BTreeMap, BTreeSet};

use eyrie_archive::{Catalog, PointInTime, TimelineId, UnixMillis};
use eyrie_milvus::logical::CollectionName;
use eyrie_milvus_backup::restore::staged::{RunningMilvus, StagedCollection};
use eyrie_object_storage::progress::Reporter;

use super::copy::advise_on_archive;
use super::drops::{self, Drops, FoundDrop};
use super::metadata::{self, CollectionAtPoint};
use super::text::{check_name, refusal};
use super::unflushed::Until;
use super::{RestorePoint, Selection};
use crate::limits::{DROP_SERIES_PAUSE_MS, NAMES_SHOWN_MAX};
use crate::repository::Archive;
use crate::repository::archive_reader::KeySpace;
use crate::restore::{CommandLine, step_back};
use crate::{Error, ErrorKind, Result};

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
    pub(super) typed: &'a CommandLine,
    pub(super) warnings: Vec<String>,
    pub(super) notes: Vec<String>,
    /// Whether damage is accepted.
    pub(super) partial: bool,
    /// The IDs that were given to segments and logs from the row log.
    pub(super) used_ids: i64,
    /// The name under which a database is restored, if that is not its own.
    pub(super) new_database: Option<&'a str>,
    /// The `etcd.rootPath` of the Milvus, if it is configured.
    root: Option<&'a str>,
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

    /// The name of a collection, or of the wanted partition of it.
    fn subject(&self, collection: &CollectionName) -> String {
        match &self.partition {
            Some(partition) => format!("the partition {partition} of {collection}"),
            None => collection.to_string(),
        }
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
        typed: &'a CommandLine,
        partial: bool,
    ) -> Result<Self> {
        let reading = archive.read_catalog().await?;
        let damage = reading.damage.first();
        let warning =
            damage.map(|damage| format!("the archive's catalog is damaged, so newer data may be missing: {damage}"));
        let warnings = warning.into_iter().collect();
        let catalog = reading.catalog;
        let notes = Vec::new();
        Ok(Self { archive, catalog, wanted, typed, warnings, notes, partial, used_ids: 0, new_database: None, root })
    }

    /// The wanted collections, by name; at least one. `milvus` tells of drops that the archive does not have yet.
    pub(super) async fn read(
        &mut self,
        at: RestorePoint,
        timeline: Option<TimelineId>,
        milvus: Option<&RunningMilvus>,
        reporter: &Reporter,
    ) -> Result<Vec<CollectionAtPoint>> {
        let read = match at {
            RestorePoint::At(at) => {
                reporter.step("reading the metadata");
                self.read_at(at, timeline).await
            }
            RestorePoint::BeforeDrop => {
                reporter.step("searching the history for the drop");
                self.read_before_drop(timeline, milvus).await
            }
        };
        let mut collections = read.map_err(|error| advise_on_archive(error, self.typed))?;
        collections.sort_by_key(|collection| collection.archived.name());
        Ok(collections)
    }

    async fn read_at(&mut self, at: PointInTime, timeline: Option<TimelineId>) -> Result<Vec<CollectionAtPoint>> {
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

    async fn read_before_drop(
        &mut self,
        timeline: Option<TimelineId>,
        milvus: Option<&RunningMilvus>,
    ) -> Result<Vec<CollectionAtPoint>> {
        if let Some(id) = timeline {
            self.catalog.required_timeline(id)?;
        }
        let mut drops = self.find_drops(timeline).await?;
        let mut collections = match milvus {
            Some(milvus) if drops.may_exist_again => self.read_unarchived_drops(timeline, milvus).await?,
            _ => Vec::new(),
        };
        if let Some(newest) = collections.first() {
            let is_recent = |drop: &FoundDrop| newest.at_ms.since(drop.at_ms) <= DROP_SERIES_PAUSE_MS;
            let continues_series = drops.last.first().is_some_and(is_recent);
            drops
                .last
                .retain(|drop| continues_series && collections.iter().all(|one| one.archived.name() != drop.name));
        }

        for drop in &drops.last {
            collections.push(self.read_before(drop).await?);
        }
        self.mention_earlier(&drops, &collections);
        if collections.is_empty() {
            let history = self.typed.other("history", &["--identity"]).with(&["--kind", "dropped"]);
            let cause = format!("the archive knows of no dropped {}", self.wanted.describe());
            let next = format!("run {history} to see what was dropped; or name a point in time with --at");
            return Err(Error::new(ErrorKind::NotRestorable, cause).advise(next));
        }
        Ok(collections)
    }

    /// The drops of the selection. The drop of a collection is that of a partition only if it still had that.
    async fn find_drops(&self, timeline: Option<TimelineId>) -> Result<Drops> {
        let mut ignored = Vec::new();
        let mut found = drops::find(self.archive, &self.catalog, &self.wanted, timeline, self.root, &ignored).await?;
        while let Some(drop) = found.last.first()
            && self.lacks_partition(drop).await?
        {
            ignored.push(drop.id);
            let earlier = drops::find(self.archive, &self.catalog, &self.wanted, timeline, self.root, &ignored).await?;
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
        let point =
            self.archive.resolve(&self.catalog, PointInTime::Revision(drop.before), Some(drop.timeline)).await?;
        let keys = self.archive.keys(&point).await?;
        let instance = metadata::Instance::find(&keys, point.timeline, Some(&drop.root), &self.wanted)?;
        Ok(instance.is_some_and(|instance| instance.stored.partition_id(drop.id, partition).is_none()))
    }

    async fn read_before(&mut self, drop: &FoundDrop) -> Result<CollectionAtPoint> {
        let (timeline, keys) = self.keys(PointInTime::Revision(drop.before), Some(drop.timeline)).await?;
        let instance = metadata::Instance::find(&keys, timeline, Some(&drop.root), &self.wanted)?;
        let instance = instance.filter(|instance| instance.stored.collections().any(|(id, _)| id == drop.id));
        let instance = instance.ok_or_else(|| self.not_found(&keys, Vec::new()))?;
        self.warnings.extend(instance.warning().filter(|warning| !self.warnings.contains(warning)));

        let mut collection = instance.describe(drop.id, &self.wanted)?;
        let aliases = &mut collection.archived.backup.aliases;
        aliases.extend(drop.aliases.iter().cloned());
        aliases.sort();
        aliases.dedup();
        let until = if drop.is_exact { Until::Drop(drop) } else { Until::Point(PointInTime::Revision(drop.before)) };
        self.add_unflushed(&instance, until, std::slice::from_mut(&mut collection)).await?;

        let at_ms = drop.at_ms;
        let name = self.wanted.subject(&drop.name);
        if drop.is_exact && drops::is_deletion(self.archive, &self.catalog, drop).await? {
            self.warnings.push(format!(
                "{name} was not dropped: its key was deleted from etcd at {at_ms}. Milvus serves such a collection until \
                 its next start, and the rows written meanwhile are not restored. `eyrie milvus-backup salvage` finds \
                 them in its bucket"
            ));
        } else if drop.is_exact {
            self.notes.push(format!("the backup received the drop of {name} at {at_ms}"));
        } else {
            self.warnings.push(format!(
                "the drop of {name} happened in a gap of the change log, between {} and {at_ms}. Changes in that gap \
                 are not restored",
                keys.at_ms
            ));
        }
        Ok(collection)
    }

    /// What the newest point in time has, but Milvus does not. An earlier drop of the same name would be the wrong one.
    async fn read_unarchived_drops(
        &mut self,
        timeline: Option<TimelineId>,
        milvus: &RunningMilvus,
    ) -> Result<Vec<CollectionAtPoint>> {
        let (timeline, keys) = self.keys(PointInTime::Latest, timeline).await?;
        let Some(instance) = metadata::Instance::find(&keys, timeline, self.root, &self.wanted)? else {
            return Ok(Vec::new());
        };
        let database = self.wanted.database.as_deref().unwrap_or_default();
        let live = milvus.collection_ids(database).await.map_err(refusal)?;
        let live: BTreeMap<i64, String> = live.into_iter().map(|(name, id)| (id, name)).collect();

        let mut collections = Vec::new();
        for (id, name) in instance.stored.collections().filter(|(_, name)| self.wanted.has(name)) {
            let is_dropped = match (&self.wanted.partition, live.get(&id.0)) {
                (None, live_name) => live_name.is_none(),
                (Some(partition), live_name) => {
                    let live_id = match live_name.map(|name| CollectionName::new(database, name)) {
                        Some(live_name) => milvus.partition_id(&live_name, partition).await.map_err(refusal)?,
                        None => None,
                    };
                    instance.stored.partition_id(id, partition).is_some_and(|id| Some(id) != live_id)
                }
            };
            if is_dropped {
                collections.push(instance.describe(id, &self.wanted)?);
                let name = self.wanted.subject(&name);
                self.warnings.push(format!(
                    "the archive does not have the drop of {name} yet, so its newest point in time is used, of {}. \
                     Later changes are not restored; if no backup is running, {} archives them while etcd still has them",
                    keys.at_ms,
                    self.typed.other("take", &[])
                ));
            }
        }
        self.add_unflushed(&instance, Until::Point(PointInTime::Latest), &mut collections).await?;
        Ok(collections)
    }

    /// Names earlier drops that the user may have meant.
    fn mention_earlier(&mut self, drops: &Drops, collections: &[CollectionAtPoint]) {
        let mut left_out = BTreeSet::new();
        let (mut larger, mut smaller) = (BTreeSet::new(), BTreeSet::new());
        for FoundDrop { name, rows, at_ms, timeline, before, .. } in &drops.earlier {
            let Some(later) = collections.iter().find(|collection| collection.archived.name() == *name) else {
                left_out.insert(name.to_string());
                continue;
            };
            let unflushed = later.unflushed.as_ref().map_or(0, |unflushed| unflushed.writes.inserts.cast_signed());
            if self.wanted.partition.is_some() || larger.contains(name) {
                continue;
            }
            if later.archived.backup.rows() + unflushed >= *rows {
                let note =
                    format!("an earlier collection {name} was dropped at {at_ms}; the last one of this name is used");
                self.notes.extend(smaller.insert(name).then_some(note));
            } else {
                larger.insert(name);
                let mut command = self.typed.without(&["--database"]).with(&["--collection", &name.to_string()]);
                if let Some(database) = self.new_database {
                    command = command.with(&["--as", &format!("{database}.{}", name.name)]);
                }
                // writes may have gone on between a release, at which `before` ends, and the drop
                let moment = match later.unflushed {
                    Some(_) => PointInTime::Time(UnixMillis(at_ms.0 - 1)),
                    None => PointInTime::Revision(*before),
                };
                self.warnings.push(format!(
                    "an earlier collection {name}, dropped at {at_ms}, had more rows: {rows}. For that one, run {}",
                    command.at_in(*timeline, moment)
                ));
            }
        }

        if !left_out.is_empty() {
            let names = Vec::from_iter(left_out).join(", ");
            self.warnings.push(format!("not restored, because they were dropped earlier than the others: {names}"));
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
        let Some(revision) = self.consistent_revision(&instance).await? else { return Ok(None) };
        let (warnings, notes) = (self.warnings.len(), self.notes.len());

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

    async fn keys(&mut self, at: PointInTime, timeline: Option<TimelineId>) -> Result<(TimelineId, KeySpace)> {
        let point = self.archive.resolve(&self.catalog, at, timeline).await?;
        self.warnings.extend(point.uncertainty());
        for note in &point.notes {
            if !self.notes.contains(note) {
                self.notes.push(note.clone());
            }
        }
        Ok((point.timeline, self.archive.keys(&point).await?))
    }

    fn not_found(&self, keys: &KeySpace, mut names: Vec<String>) -> Error {
        let mut cause = format!("revision {} ({}) has no {}", keys.revision, keys.at_ms, self.wanted.describe());
        names.sort();
        if (1..=NAMES_SHOWN_MAX).contains(&names.len()) {
            cause += &format!(", only {}", eyrie_text::printable(names.join(", ")));
        }
        let history = self.typed.other("history", &["--identity"]);
        let next = match self.wanted.database {
            Some(_) => format!(
                "if it was dropped, run {}; {history} shows what happened",
                self.typed.with(&["--at", "before-drop"])
            ),
            None => format!("choose another point in time with --at; {history} shows what happened"),
        };
        Error::new(ErrorKind::NotRestorable, cause).advise(next)
    }
}
