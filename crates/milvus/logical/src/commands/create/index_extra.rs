//! Metadata that a secondary needs and Milvus's API does not return. Read from Milvus's etcd, only with
//! `--backup_index_extra`.
//!
//! ```text
//! <root>/meta/field-index/<collection>/<index>                     all attributes of an index
//! <root>/meta/root-coord/fields/<collection>/<field>               the hidden field for dynamic fields
//! <root>/meta/datacoord-meta/s/<collection>/<partition>/<segment>  the channel of a segment, and when it was committed
//! ```

use std::collections::BTreeMap;

use bytes::Bytes;
use eyrie_api::client::{Address, CallError, Client, Config, Repeat, User, prefix_end};
use eyrie_api::milvus_log::FieldIndex;
use eyrie_api::pb::RangeRequest;
use eyrie_milvus_client::schema;
use eyrie_milvus_formats::logical::meta::{BackupInfo, CollectionBackup, FieldSchema, IndexInfo};
use eyrie_milvus_formats::proto::SegmentInfo;
use eyrie_object_storage::progress::Reporter;
use eyrie_text::ArchiveFlags;
use eyrie_tls::{Tls, TlsFiles};
use prost::Message;
use tokio::time::Instant;

use super::Options;
use crate::config::EtcdSettings;
use crate::limits::{ETCD_ANSWER_LEN_MAX, ETCD_CALL_LIMIT};
use crate::{Error, ErrorKind, Result};

/// Client for Milvus's metadata in etcd.
pub(super) struct IndexExtra {
    client: Client,
    /// Prefix of all keys.
    root: String,
    endpoints: String,
}

impl IndexExtra {
    /// Connects and reads once, so that a backup does not start if etcd is unavailable.
    ///
    /// # Errors
    /// No endpoint is configured, or etcd can't be read.
    pub(super) async fn open(settings: &EtcdSettings) -> Result<IndexExtra> {
        if settings.endpoints.is_empty() {
            let what = "some index attributes are stored only in Milvus's etcd, and milvus.etcd.endpoints is not set";
            return Err(Error::new(ErrorKind::Request, what)
                .advise("set milvus.etcd.endpoints, and milvus.etcd.rootPath if it is not by-dev"));
        }
        let endpoints = settings.endpoints.join(", ");
        let (cert, key) = settings.identity.clone().unwrap_or_default();
        let files = TlsFiles {
            cacert: settings.ca.clone().unwrap_or_default(),
            insecure_transport: settings.ca.is_none() && cert.is_empty(),
            cert,
            key,
            insecure_skip_verify: false,
        };
        let tls = Tls::read(&files).map_err(|why| {
            Error::new(ErrorKind::Request, format!("cannot load the certificates for etcd: {why}"))
                .advise("correct the eyrie.etcd settings")
                .caused_by(why)
        })?;
        let addresses = settings.endpoints.iter().map(Address::new).collect();
        let user = settings.user.as_ref();
        let user = user.map(|(name, password)| User { name: name.clone(), password: password.reveal().to_owned() });
        let client = Client::new(Config { user, reply_bytes_max: ETCD_ANSWER_LEN_MAX, ..Config::new(addresses, tls) });
        let client = client.await.map_err(|error| unreadable(&endpoints, &error))?;
        let extra = IndexExtra { client, root: format!("{}/meta/", settings.root), endpoints };
        if extra.is_empty().await? {
            let what = format!("etcd at {} has no keys under {}", extra.endpoints, extra.root);
            return Err(
                Error::new(ErrorKind::NotFound, what).advise("set milvus.etcd.rootPath to Milvus's etcd.rootPath")
            );
        }
        Ok(extra)
    }

    async fn is_empty(&self) -> Result<bool> {
        let key = self.root.clone().into_bytes();
        let request =
            RangeRequest { range_end: prefix_end(&key), key: key.into(), limit: 1, ..RangeRequest::default() };
        let deadline = Some(Instant::now() + ETCD_CALL_LIMIT);
        let read = self.client.call(deadline, Repeat::Read, request);
        Ok(read.await.map_err(|error| unreadable(&self.endpoints, &error))?.kvs.is_empty())
    }

    /// Adds the metadata from etcd to each collection.
    ///
    /// # Errors
    /// etcd can't be read, or lacks an index that Milvus's API returned.
    pub(super) async fn added(&self, mut info: BackupInfo) -> Result<BackupInfo> {
        for collection in &mut info.collection_backups {
            self.indexes(collection).await?;
            self.dynamic_field(collection).await?;
            self.segments(collection).await?;
        }
        Ok(info)
    }

    async fn indexes(&self, collection: &mut CollectionBackup) -> Result<()> {
        let prefix = format!("field-index/{}/", collection.collection_id);
        let values = self.all(&prefix).await?;
        let stored = values.iter().filter_map(|value| FieldIndex::decode(value.as_ref()).ok());
        let known: BTreeMap<i64, FieldIndex> = stored
            .filter(|index| !index.deleted)
            .filter_map(|index| Some((index.index_info.as_ref()?.index_id, index)))
            .collect();
        for index in &mut collection.index_infos {
            let Some(found) = known.get(&index.index_id) else {
                let what = format!(
                    "etcd at {} has no index {} of {} under {}{prefix}",
                    self.endpoints, index.index_name, collection.collection_name, self.root
                );
                let next = "check that milvus.etcd.rootPath is the same as Milvus's etcd.rootPath; if it is, run again";
                return Err(Error::new(ErrorKind::NotFound, what).advise(next));
            };
            fill(index, found.clone());
        }
        Ok(())
    }

    /// Adds the hidden dynamic field, which Milvus omits when it describes a collection.
    async fn dynamic_field(&self, collection: &mut CollectionBackup) -> Result<()> {
        let Some(schema) = &mut collection.schema else { return Ok(()) };
        if !schema.enable_dynamic_field || schema.fields.iter().any(|field| field.is_dynamic) {
            return Ok(());
        }
        let values = self.all(&format!("root-coord/fields/{}/", collection.collection_id)).await?;
        let fields = values.iter().filter_map(|value| FieldSchema::decode(value.as_ref()).ok());
        let Some(field) = fields.into_iter().find(|field| field.is_dynamic) else { return Ok(()) };
        let later = schema.fields.iter().position(|other| other.field_id > field.field_id);
        schema.fields.insert(later.unwrap_or(schema.fields.len()), field);
        Ok(())
    }

    /// Adds the channels that Milvus's API has not told, and the times at which imports were committed.
    async fn segments(&self, collection: &mut CollectionBackup) -> Result<()> {
        let values = self.all(&format!("datacoord-meta/s/{}/", collection.collection_id)).await?;
        let known = values.iter().filter_map(|value| SegmentInfo::decode(value.as_ref()).ok());
        let mut known: BTreeMap<i64, SegmentInfo> = known.map(|segment| (segment.id, segment)).collect();

        let partitions = collection.partition_backups.iter_mut().flat_map(|partition| &mut partition.segment_backups);
        for segment in partitions.chain(&mut collection.l0_segments) {
            let Some(stored) = known.remove(&segment.segment_id) else { continue };
            segment.commit_timestamp = stored.commit_timestamp;
            if segment.v_channel.is_empty() {
                segment.v_channel = stored.insert_channel;
            }
        }
        Ok(())
    }

    /// The values of all keys with this prefix.
    async fn all(&self, prefix: &str) -> Result<Vec<Bytes>> {
        let key = format!("{}{prefix}", self.root).into_bytes();
        let request = RangeRequest { range_end: prefix_end(&key), key: key.into(), ..RangeRequest::default() };
        let mut pairs = self.client.read_range(None, request);
        let mut values = Vec::new();
        loop {
            let read = tokio::time::timeout(ETCD_CALL_LIMIT, pairs.next()).await;
            match read.unwrap_or(Err(CallError::Deadline(None))).map_err(|error| unreadable(&self.endpoints, &error))? {
                Some(kvs) => values.extend(kvs.into_iter().map(|kv| kv.value)),
                None => return Ok(values),
            }
        }
    }
}

/// Turns an etcd failure into a warning, unless the backup is for a new standby.
///
/// # Errors
/// etcd failed and the backup is for a new standby.
pub(super) fn unless_needed<T>(read: Result<T>, options: &Options, reporter: &Reporter) -> Result<Option<T>> {
    match read {
        Err(failure) if !options.for_standby => {
            reporter.warn(format!(
                "this backup cannot be restored to a new standby cluster: {}. To make that possible: {}",
                failure.what(),
                failure.next_step(ArchiveFlags::NONE)
            ));
            Ok(None)
        }
        read => read.map(Some),
    }
}

fn fill(index: &mut IndexInfo, stored: FieldIndex) {
    index.create_time = stored.create_time;
    let Some(info) = stored.index_info else { return };
    index.field_id = info.field_id;
    index.type_params = schema::pairs(info.type_params);
    index.index_params = schema::pairs(info.index_params);
    index.user_index_params = schema::pairs(info.user_index_params);
    index.is_auto_index = info.is_auto_index;
    (index.min_index_version, index.max_index_version) = (info.min_index_version, info.max_index_version);
}

fn unreadable(endpoints: &str, error: &CallError) -> Error {
    Error::new(ErrorKind::Unavailable, format!("cannot read Milvus's etcd at {endpoints}: {}", error.wire_text()))
        .advise("check milvus.etcd.endpoints, and eyrie.etcd if etcd requires a user or certificates")
}
