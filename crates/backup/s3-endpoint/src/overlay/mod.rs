//! The names of all objects, and the changes to the origin's objects on local disk.
//!
//! ```text
//! data ─▶ file in blobs/, synced ─▶ record in the table, synced ─▶ visible in memory ─▶ response
//! ```
//! A crash between the first two steps leaves a file without a record, which the next start deletes.

mod blob;
mod names;
mod table;

use std::collections::{BTreeMap, HashSet};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use eyrie_disk::atomic;
use futures::{Stream, StreamExt};
use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};

pub(crate) use self::blob::Blob;
pub(crate) use self::names::{Names, Page};
use self::table::{Record, Table};
use crate::limits::UPLOAD_AGE_MAX;
use crate::origin::{Origin, Verification};
use crate::streams::{ByteStream, blocking};

const TABLE_FILE: &str = "overlay.redb";
const BLOBS_DIR: &str = "blobs";

/// One version of an object. It stays readable when it is replaced or deleted.
#[derive(Debug)]
pub struct Object {
    /// The object's size in bytes.
    pub len: u64,
    pub(crate) etag: String,
    pub(crate) modified_ms: u64,
    pub(crate) attributes: Attributes,
    /// The object's files, in order; none for an object of the origin.
    blobs: Vec<Arc<Blob>>,
    /// Has a meaning only for an object of the origin.
    verification: Verification,
}

/// What a client stores with an object.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Attributes {
    pub(crate) content_type: Option<String>,
    pub(crate) metadata: BTreeMap<String, String>,
}

/// An incomplete multipart upload.
#[derive(Debug)]
pub(crate) struct Upload {
    pub(crate) key: String,
    pub(crate) began_ms: u64,
    pub(crate) attributes: Attributes,
    pub(crate) parts: BTreeMap<i32, Arc<Blob>>,
}

pub(crate) struct Overlay {
    blobs: PathBuf,
    /// The next number for a file, a version or an upload.
    counter: AtomicU64,
    table: Table,
    pub(crate) names: RwLock<Names>,
    /// The lock of the uploads orders all changes.
    uploads: Mutex<BTreeMap<String, Upload>>,
}

/// Exclusive access for changes. Each one is durable when its method returns.
pub(crate) struct Writer<'a> {
    overlay: &'a Overlay,
    pub(crate) uploads: &'a mut BTreeMap<String, Upload>,
}

impl Object {
    /// An object that is written now.
    pub(crate) fn new(blobs: Vec<Arc<Blob>>, etag: String, attributes: Attributes) -> Self {
        let len = blobs.iter().map(|blob| blob.record.len).sum();
        Self { len, etag, modified_ms: now_ms(), attributes, blobs, verification: Verification::InOrder }
    }

    /// The content of a written object; `None` for an object of the origin.
    pub fn written_content(&self, range: Range<u64>) -> Option<ByteStream> {
        let mut parts = Vec::new();
        let mut at = 0;
        for blob in &self.blobs {
            let within = |offset: u64| offset.saturating_sub(at).min(blob.record.len);
            let part = within(range.start)..within(range.end);
            parts.extend((!part.is_empty()).then(|| blob.clone().read(part)));
            at += blob.record.len;
        }
        (!self.is_of_origin()).then(|| futures::stream::iter(parts).flatten().boxed())
    }

    pub(crate) fn is_of_origin(&self) -> bool {
        self.blobs.is_empty()
    }
}

impl Overlay {
    /// Creates the files of an empty overlay.
    pub(crate) fn create(dir: &Path) -> io::Result<()> {
        atomic::create_dir(&dir.join(BLOBS_DIR))?;
        Table::create(&dir.join(TABLE_FILE))?;
        atomic::sync_dir(dir)
    }

    /// Reads the overlay, and deletes what interrupted writes left.
    pub(crate) fn open(dir: &Path, origin: Arc<dyn Origin>) -> io::Result<Self> {
        let mut names = Names::new(origin);
        let mut uploads = BTreeMap::new();
        let blobs = dir.join(BLOBS_DIR);
        let mut used = HashSet::new();
        let mut file = |record: blob::BlobRecord| {
            used.insert(record.id);
            Arc::new(Blob::recorded(&blobs, record))
        };
        let table = Table::open(dir.join(TABLE_FILE), |record| match record {
            Record::Written { key, version, etag, modified_ms, attributes, blobs } => {
                let object = Object::new(blobs.into_iter().map(&mut file).collect(), etag, attributes);
                names.set(&key, version, Some(Arc::new(Object { modified_ms, ..object })));
            }
            Record::Deleted { key, version } => drop(names.set(&key, version, None)),
            Record::Upload { id, key, began_ms, attributes } => {
                uploads.insert(id, Upload { key, began_ms, attributes, parts: BTreeMap::new() });
            }
            Record::Part { upload, number, blob } => {
                uploads.entry(upload).and_modify(|upload| drop(upload.parts.insert(number, file(blob))));
            }
            Record::Exported { key, version } => names.set_exported(&key, version),
        })?;
        for entry in std::fs::read_dir(&blobs)? {
            let entry = entry?;
            if entry.file_name().to_str().and_then(|name| name.parse().ok()).is_some_and(|id| !used.contains(&id)) {
                std::fs::remove_file(entry.path())?;
            }
        }
        let counter = (used.into_iter().fold(names.newest_version(), u64::max) + 1).into();
        let overlay = Self { blobs, counter, table, names: RwLock::new(names), uploads: Mutex::new(uploads) };
        Writer { overlay: &overlay, uploads: &mut overlay.uploads.lock() }.abort_old_uploads()?;
        Ok(overlay)
    }

    /// Writes a file for an object or a part.
    pub(crate) async fn write_blob(&self, content: impl Stream<Item = io::Result<Bytes>>) -> io::Result<Arc<Blob>> {
        Blob::write(&self.blobs, self.next_number(), content).await
    }

    /// Takes over an existing file for an object.
    pub(crate) async fn move_blob_in(&self, from: PathBuf) -> io::Result<Arc<Blob>> {
        let dir = self.blobs.clone();
        let id = self.next_number();
        blocking(move || Blob::move_in(&dir, id, &from)).await
    }

    /// Runs `change` while no other change happens.
    pub(crate) async fn change<T: Send + 'static>(
        self: &Arc<Self>,
        change: impl FnOnce(&mut Writer<'_>) -> T + Send + 'static,
    ) -> io::Result<T> {
        let overlay = self.clone();
        blocking(move || Ok(change(&mut Writer { overlay: &overlay, uploads: &mut overlay.uploads.lock() }))).await
    }

    fn next_number(&self) -> u64 {
        self.counter.fetch_add(1, Ordering::Relaxed)
    }
}

impl Writer<'_> {
    pub(crate) fn get(&self, key: &str) -> Option<Arc<Object>> {
        self.overlay.names.read().get(key)
    }

    /// Writes an object, and ends the upload that it comes from.
    pub(crate) fn put(&mut self, key: &str, object: Object, upload: Option<&str>) -> io::Result<Arc<Object>> {
        let object = Arc::new(object);
        let version = self.overlay.next_number();
        let record = Record::Written {
            key: key.to_owned(),
            version,
            etag: object.etag.clone(),
            modified_ms: object.modified_ms,
            attributes: object.attributes.clone(),
            blobs: object.blobs.iter().map(|blob| blob.record.clone()).collect(),
        };
        // before the write, which may be durable even if it fails
        set_recorded(&object.blobs, true);
        self.overlay.table.write(&[record], upload)?;
        if let Some(upload) = upload.and_then(|id| self.uploads.remove(id)) {
            set_recorded(upload.parts.values(), false);
            set_recorded(&object.blobs, true);
        }
        self.replace(key, version, Some(object.clone()));
        Ok(object)
    }

    /// Deletes those of these objects that exist.
    pub(crate) fn delete(&mut self, keys: &[String]) -> io::Result<()> {
        let version = self.overlay.next_number();
        let keys: Vec<&String> = keys.iter().filter(|key| self.get(key).is_some()).collect();
        let records: Vec<_> = keys.iter().map(|&key| Record::Deleted { key: key.clone(), version }).collect();
        self.overlay.table.write(&records, None)?;
        keys.into_iter().for_each(|key| self.replace(key, version, None));
        Ok(())
    }

    /// Begins an upload, and returns its ID.
    pub(crate) fn begin_upload(&mut self, key: String, attributes: Attributes) -> io::Result<String> {
        let began_ms = now_ms();
        let id = format!("{began_ms}-{}", self.overlay.next_number());
        let record = Record::Upload { id: id.clone(), key: key.clone(), began_ms, attributes: attributes.clone() };
        self.overlay.table.write(&[record], None)?;
        self.uploads.insert(id.clone(), Upload { key, began_ms, attributes, parts: BTreeMap::new() });
        Ok(id)
    }

    /// Adds a part to an existing upload, or replaces one.
    pub(crate) fn put_part(&mut self, id: &str, number: i32, blob: Arc<Blob>) -> io::Result<()> {
        blob.set_recorded(true);
        self.overlay.table.write(&[Record::Part { upload: id.to_owned(), number, blob: blob.record.clone() }], None)?;
        set_recorded(&self.uploads.get_mut(id).and_then(|upload| upload.parts.insert(number, blob)), false);
        Ok(())
    }

    pub(crate) fn abort_upload(&mut self, id: &str) -> io::Result<()> {
        self.overlay.table.write(&[], Some(id))?;
        set_recorded(self.uploads.remove(id).iter().flat_map(|upload| upload.parts.values()), false);
        Ok(())
    }

    /// Records that these versions of objects are exported.
    pub(crate) fn set_exported(&mut self, versions: &[(String, u64)]) -> io::Result<()> {
        let record = |(key, version): &(String, u64)| Record::Exported { key: key.clone(), version: *version };
        self.overlay.table.write(&versions.iter().map(record).collect::<Vec<_>>(), None)?;
        let mut names = self.overlay.names.write();
        versions.iter().for_each(|(key, version)| names.set_exported(key, *version));
        Ok(())
    }

    fn abort_old_uploads(&mut self) -> io::Result<()> {
        let is_old = |upload: &Upload| Duration::from_millis(now_ms().saturating_sub(upload.began_ms)) > UPLOAD_AGE_MAX;
        let old: Vec<_> = self.uploads.iter().filter(|(_, upload)| is_old(upload)).map(|(id, _)| id.clone()).collect();
        old.iter().try_for_each(|id| self.abort_upload(id))
    }

    fn replace(&self, key: &str, version: u64, object: Option<Arc<Object>>) {
        let old = self.overlay.names.write().set(key, version, object);
        set_recorded(old.iter().flat_map(|old| &old.blobs), false);
    }
}

fn set_recorded<'a>(blobs: impl IntoIterator<Item = &'a Arc<Blob>>, is_recorded: bool) {
    blobs.into_iter().for_each(|blob| blob.set_recorded(is_recorded));
}

fn now_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_millis() as u64)
}
