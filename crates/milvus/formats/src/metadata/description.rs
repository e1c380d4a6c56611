//! A summary of a deployment for users: databases, collections, rows and sizes.

use std::collections::BTreeMap;
use std::fmt;

use eyrie_text::plural;
use serde::Serialize;

use crate::data::salvage::schema::FIELD_FIRST;
use crate::ids::{CollectionId, DatabaseId};
use crate::metadata::catalog::{Catalog, CollectionState, DEFAULT_DATABASE};
use crate::metadata::layout::{Generation, Layout};
use crate::metadata::queue::QueueKind;
use crate::metadata::value::{SegmentLevel, SegmentState};
use crate::release::Release;

/// Summary of one deployment, as printed by `show`.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Description {
    /// `etcd.rootPath`.
    pub root: String,
    /// The release generation.
    pub generation: Generation,
    /// Versions of the running processes.
    pub versions: Vec<String>,
    /// One of these versions that this program does not support.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unknown_release: Option<String>,
    /// Number of segments by storage version.
    pub storage_versions: BTreeMap<i64, u64>,
    /// Live segments with a manifest.
    pub manifests: u64,
    /// Complete snapshots of collections, created by Milvus.
    pub snapshots: u64,
    /// File resources uploaded by users for analyzers.
    pub file_resources: u64,
    /// External requirements that are neither in etcd nor in the bucket.
    pub needs: Vec<String>,
    /// The message queue, if it can be derived from positions.
    pub queue: Option<QueueKind>,
    /// The `woodpecker.meta.prefix` that Milvus needs to find Woodpecker's keys; `None` if it finds them with any.
    #[serde(skip)]
    pub woodpecker_prefix: Option<String>,
    /// Databases, ordered by ID.
    pub databases: Vec<DatabaseDescription>,
    /// Number of users.
    pub users: usize,
    /// Number of roles.
    pub roles: usize,
    /// Segments by state.
    pub segments: SegmentCounts,
    /// Number of rows, including deleted ones.
    pub rows: i64,
    /// Size of the logs in bytes, according to the metadata.
    pub log_bytes: u64,
    /// For each channel, the time up to which its data is in object storage, in milliseconds since the Unix epoch.
    /// Later data is only in the queue.
    pub channels: BTreeMap<String, u64>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct DatabaseDescription {
    pub name: String,
    /// The collections, ordered by ID.
    pub collections: Vec<CollectionDescription>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct CollectionDescription {
    pub id: CollectionId,
    pub name: String,
    pub state: CollectionState,
    /// Names of the partitions.
    pub partitions: Vec<String>,
    pub aliases: Vec<String>,
    /// Number of user-defined fields.
    pub fields: usize,
    /// Index types by index name.
    pub indexes: BTreeMap<String, String>,
    pub loaded: bool,
    /// Whether only some of its partitions are loaded, so that a query counts only their rows.
    #[serde(skip)]
    pub is_partly_loaded: bool,
    /// The segments by state.
    pub segments: SegmentCounts,
    /// Number of rows, including deleted ones.
    pub rows: i64,
    /// Number of delete entries: an upper bound of the deleted rows.
    pub deletes: i64,
    /// Size of the logs in bytes, according to the metadata.
    pub log_bytes: u64,
}

/// Numbers of segments by state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct SegmentCounts {
    /// Segments in use that hold rows or deletes.
    pub live: u64,
    /// The live segments that are not flushed; their latest rows are only in the queue.
    pub growing: u64,
    /// Dropped segments that are not yet deleted.
    pub dropped: u64,
}

impl Description {
    /// Summarizes the deployment at `layout`.
    pub fn of(layout: &Layout, catalog: &Catalog) -> Description {
        let mut databases: BTreeMap<DatabaseId, DatabaseDescription> = BTreeMap::new();
        for (id, name) in &catalog.databases {
            databases.insert(*id, DatabaseDescription { name: name.clone(), collections: Vec::new() });
        }
        for (id, collection) in catalog.collections.iter().filter(|(_, c)| !c.name.is_empty()) {
            let database = collection.database.filter(|db| db.0 != 0).unwrap_or(DEFAULT_DATABASE);
            let unnamed = || DatabaseDescription { name: catalog.name_of_database(database), collections: Vec::new() };
            let collections = &mut databases.entry(database).or_insert_with(unnamed).collections;
            collections.push(CollectionDescription::of(*id, catalog));
        }
        let all = || databases.values().flat_map(|database| &database.collections);
        Description {
            root: layout.roots.root.clone(),
            generation: layout.generation,
            versions: layout.versions.iter().cloned().collect(),
            unknown_release: layout.unknown_release().map(str::to_owned),
            storage_versions: storage_versions(catalog),
            manifests: catalog.segments.values().filter(|one| one.is_live() && one.has_manifest).count() as u64,
            snapshots: catalog.snapshots,
            file_resources: catalog.file_resources,
            needs: needs(catalog),
            queue: catalog.queue(),
            woodpecker_prefix: layout.roots.woodpecker_setting().map(str::to_owned),
            users: catalog.users.len(),
            roles: catalog.roles.len(),
            segments: SegmentCounts {
                live: all().map(|c| c.segments.live).sum(),
                growing: all().map(|c| c.segments.growing).sum(),
                dropped: all().map(|c| c.segments.dropped).sum(),
            },
            rows: all().map(|c| c.rows).sum(),
            log_bytes: all().map(|c| c.log_bytes).sum(),
            channels: catalog.checkpoints.iter().map(|(name, at)| (name.clone(), at.unix_ms())).collect(),
            databases: databases.into_values().collect(),
        }
    }

    /// The versions of the running processes, or the generation if none is recorded.
    pub fn version(&self) -> String {
        if self.versions.is_empty() { self.generation.to_string() } else { self.versions.join(", ") }
    }

    /// The beginning of the names of its channels. With another one, Milvus starts, but its queries hang.
    pub fn channel_prefix(&self) -> Option<&str> {
        self.channels.keys().find_map(|name| Some(name.split_once("-rootcoord-dml_").or(name.split_once("-_"))?.0))
    }

    /// Notes about special features and external requirements, one line each.
    pub fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        if let Some(version) = &self.unknown_release {
            notes.push(format!(
                "release {version} is not among the releases that this program supports ({})",
                Release::KNOWN
            ));
        }
        let versions = self
            .storage_versions
            .iter()
            .map(|(version, segments)| format!("{version} ({})", plural(*segments, "segment")));
        let versions: Vec<String> = versions.collect();
        if !versions.is_empty() {
            notes.push(format!("storage version {}", versions.join(", ")));
        }
        if self.manifests > 0 {
            notes.push(format!("{} with a manifest", plural(self.manifests, "segment")));
        }
        if self.snapshots + self.file_resources > 0 {
            notes.push(format!(
                "{}, {}",
                plural(self.snapshots, "snapshot"),
                plural(self.file_resources, "analyzer file")
            ));
        }
        notes.extend(self.needs.iter().map(|need| format!("also required: {need}")));
        notes
    }
}

/// Number of live segments by storage version.
fn storage_versions(catalog: &Catalog) -> BTreeMap<i64, u64> {
    let mut versions = BTreeMap::new();
    for segment in catalog.segments.values().filter(|segment| segment.is_live()) {
        *versions.entry(segment.storage_version).or_default() += 1;
    }
    versions
}

/// Requirements that a backup of etcd and the bucket does not contain.
fn needs(catalog: &Catalog) -> Vec<String> {
    let external = catalog.collections.iter().filter_map(|(id, collection)| {
        let place = collection.external.as_ref()?;
        Some(format!("the rows of {} in {place}", catalog.name_of(*id)))
    });
    let encrypted = catalog.encrypted.iter().map(|id| {
        format!(
            "the encryption plug-in and the key service of database {}: its objects cannot be read without them",
            catalog.name_of_database(*id)
        )
    });
    external.chain(encrypted).collect()
}

impl CollectionDescription {
    fn of(id: CollectionId, catalog: &Catalog) -> CollectionDescription {
        let collection = &catalog.collections[&id];
        let mut counts = SegmentCounts::default();
        let mut rows = 0;
        let mut deletes = 0;
        let mut log_bytes = 0;
        for (_, segment) in catalog.segments.of(id) {
            counts.dropped += u64::from(segment.state == SegmentState::Dropped);
            if segment.is_live() {
                counts.live += 1;
                counts.growing += u64::from(segment.state.is_open() && segment.level != SegmentLevel::L0);
                rows += segment.visible_rows();
                log_bytes += segment.log_bytes();
                deletes += segment.deletes();
            }
        }
        CollectionDescription {
            id,
            name: collection.name.clone(),
            state: collection.state,
            partitions: collection.partitions.values().cloned().collect(),
            aliases: collection.aliases.iter().cloned().collect(),
            fields: collection.fields.keys().filter(|id| id.0 >= FIELD_FIRST).count(),
            indexes: collection.indexes.values().map(|index| (index.name.clone(), index.kind.clone())).collect(),
            loaded: collection.loaded,
            is_partly_loaded: collection.is_partly_loaded(),
            segments: counts,
            rows,
            deletes,
            log_bytes,
        }
    }
}

impl fmt::Display for Description {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Milvus {} at `{}`", self.version(), self.root)?;
        let logs = match self.log_bytes {
            0 if self.rows > 0 => "logs of unknown size".to_owned(),
            bytes => format!("{bytes} bytes of logs"),
        };
        writeln!(
            f,
            "  {} ({} growing, {} dropped), {} rows, {logs}; {}, {}",
            plural(self.segments.live, "segment"),
            self.segments.growing,
            self.segments.dropped,
            self.rows,
            plural(self.users as u64, "user"),
            plural(self.roles as u64, "role")
        )?;
        self.notes().iter().try_for_each(|note| writeln!(f, "  {note}"))?;
        for database in &self.databases {
            writeln!(f, "  database {}", database.name)?;
            database.collections.iter().try_for_each(|collection| write!(f, "{collection}"))?;
        }
        Ok(())
    }
}

impl fmt::Display for CollectionDescription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = match self.state {
            CollectionState::Created if self.loaded => ", loaded",
            CollectionState::Created => "",
            CollectionState::Creating => ", being created",
            CollectionState::Dropping | CollectionState::Dropped => ", being dropped",
        };
        write!(f, "    {}: {} rows", self.name, self.rows)?;
        if self.deletes > 0 {
            write!(f, " (up to {} of them deleted)", self.deletes)?;
        }
        write!(f, ", {}, {} bytes, {} fields", plural(self.segments.live, "segment"), self.log_bytes, self.fields)?;
        write!(f, ", partitions {}", self.partitions.join(" "))?;
        for (name, kind) in &self.indexes {
            write!(f, ", index {name} {kind}")?;
        }
        if !self.aliases.is_empty() {
            write!(f, ", alias {}", self.aliases.join(" "))?;
        }
        writeln!(f, "{state}")
    }
}
