//! The messages in milvus-backup's meta files, as encoded in JSON.
//!
//! Field names follow its protobuf definitions, which mix naming styles. Integers have 64 bits, more than a JSON float
//! can represent. Zero values are omitted, except for fields marked `always`. Unknown fields are ignored, since
//! releases add new ones.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// `state_code` of a successful backup. Other values: 0 initial, 1 executing, 3 failed, 4 timed out.
pub const STATE_SUCCESS: i32 = 2;
/// `state_code` of a failed backup, which readers ignore.
pub const STATE_FAILED: i32 = 3;
/// `format` of a backup exported by Milvus itself (3.0); it is empty for copied logs.
pub const FORMAT_SNAPSHOT: &str = "snapshot";
/// `format` of a backup encrypted by Eyrie; other programs cannot read it.
pub const FORMAT_SEALED: &str = "eyrie-sealed";
/// Partition ID of deletes that apply to all partitions.
pub const ALL_PARTITIONS: i64 = -1;

fn none<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Declares messages. All fields are optional when reading; those marked `always` are written even if zero.
macro_rules! message {
    ($( $(#[$doc:meta])* $name:ident { $( $(#[$fdoc:meta])* $($json:literal)? $field:ident : $type:ty $(, $always:ident)? ; )* } )*) => {
        $( message!(@build [$(#[$doc])* $name] [] $( { [$(#[$fdoc])*] [$($json)?] $field [$type] [$($always)?] } )*); )*
    };
    (@build [$(#[$doc:meta])* $name:ident] [$($done:tt)*]) => {
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
        #[serde(default)]
        pub struct $name { $($done)* }
    };
    (@build $head:tt [$($done:tt)*] { [$($fdoc:tt)*] [$($json:literal)?] $field:ident [$type:ty] [] } $($rest:tt)*) => {
        message!(@build $head [$($done)* $($fdoc)* $(#[serde(rename = $json)])? #[serde(skip_serializing_if = "none")] pub $field: $type,] $($rest)*);
    };
    (@build $head:tt [$($done:tt)*] { [$($fdoc:tt)*] [] $field:ident [$type:ty] [always] } $($rest:tt)*) => {
        message!(@build $head [$($done)* $($fdoc)* pub $field: $type,] $($rest)*);
    };
}

message! {
    BackupInfo {
        id: String;
        /// [`STATE_SUCCESS`], or another state.
        state_code: i32, always;
        /// Reason of a failure; only written by old releases.
        "errorMessage" error_message: String;
        /// Start time in seconds since the Unix epoch; only written by old releases.
        start_time: i64;
        /// End time in seconds since the Unix epoch; only written by old releases.
        end_time: i64;
        /// Progress in percent; only written by old releases.
        progress: i32;
        /// The name, which is also the folder's name.
        name: String;
        /// Hybrid timestamp: milliseconds << 18, plus a counter.
        backup_timestamp: u64;
        collection_backups: Vec<CollectionBackup>;
        /// Total size of the logs in bytes.
        size: i64, always;
        /// Version reported by the server.
        milvus_version: String;
        /// Users, roles and grants, if requested.
        rbac_meta: Option<RbacMeta>;
        /// Position of the replication channel (2.5).
        rpc_channel_info: Option<serde_json::Value>;
        database_backups: Vec<DatabaseBackup>;
        /// Flush messages of all channels (2.6.11).
        flush_all_msgs_base64: BTreeMap<String, String>;
        /// Name of the control channel (2.6.11).
        control_channel_name: String;
        /// Names of the physical channels (2.6.11).
        physical_channel_names: Vec<String>;
        /// Empty for copied logs, else [`FORMAT_SNAPSHOT`] or [`FORMAT_SEALED`].
        format: String;
    }

    DatabaseBackup {
        db_name: String;
        db_id: i64;
        properties: Vec<KeyValue>;
        /// The key of the encryption zone.
        ezk: String;
    }

    /// A key-value pair.
    KeyValue {
        key: String;
        value: String;
    }

    CollectionBackup {
        /// ID within the backup; only written by old releases.
        id: String;
        /// Only written by old releases.
        state_code: i32;
        /// Only written by old releases.
        "errorMessage" error_message: String;
        /// Only written by old releases.
        start_time: i64;
        /// Only written by old releases.
        end_time: i64;
        /// Only written by old releases.
        progress: i32;
        /// The collection ID in Milvus.
        collection_id: i64;
        /// The database; empty for `default`.
        db_name: String;
        collection_name: String;
        schema: Option<CollectionSchema>;
        /// Number of shards.
        shards_num: i32;
        /// 0 strong, 1 session, 2 bounded, 3 eventually, 4 customized.
        consistency_level: i32;
        partition_backups: Vec<PartitionBackup>;
        /// Hybrid timestamp up to which all data is included.
        backup_timestamp: u64;
        /// Size of the logs in bytes.
        size: i64, always;
        has_index: bool, always;
        /// The indexes.
        index_infos: Vec<IndexInfo>;
        /// `NotLoad`, `Loading` or `Loaded`.
        load_state: String;
        /// Time at which the segments were sealed, in seconds since the Unix epoch.
        backup_physical_timestamp: u64;
        /// Checkpoint of each channel: a position in base64.
        channel_checkpoints: BTreeMap<String, String>;
        /// Deletes that apply to all partitions.
        l0_segments: Vec<SegmentBackup>;
        properties: Vec<KeyValue>;
        /// The database ID.
        db_id: i64;
        /// Hybrid timestamp of the creation.
        created_timestamp: u64;
        virtual_channel_names: Vec<String>;
        physical_channel_names: Vec<String>;
        aliases: Vec<String>;
        /// The export by Milvus (3.0).
        snapshot_backup: Option<SnapshotBackup>;
    }

    /// A collection exported by Milvus itself.
    SnapshotBackup {
        /// Path of the metadata file, below the backup's folder.
        metadata_path: String;
        /// Number of copied files.
        total_files: i64;
        /// Size of the copied files in bytes.
        total_bytes: i64;
    }

    CollectionSchema {
        name: String;
        description: String;
        /// Whether Milvus generates primary keys.
        "autoID" auto_id: bool;
        /// The fields, without system fields.
        fields: Vec<FieldSchema>;
        /// Whether rows may have fields that are not in the schema.
        enable_dynamic_field: bool;
        properties: Vec<KeyValue>;
        /// Functions that compute fields from others (2.5).
        functions: Vec<FunctionSchema>;
        /// Arrays of structs (2.6).
        struct_array_fields: Vec<StructArrayField>;
        /// Counts the changes of the schema (2.6.5).
        version: i32;
        /// Where the rows of an external collection are (3.0); only written by Eyrie.
        external_source: String;
        /// Whether each row belongs to a namespace (3.0); only written by Eyrie.
        enable_namespace: bool;
        /// Milvus's other protobuf fields, encoded, in base64; only written by Eyrie.
        "eyrie_unnamed" unnamed: String;
    }

    FieldSchema {
        /// The field ID, which is part of log paths.
        "fieldID" field_id: i64;
        name: String;
        is_primary_key: bool;
        description: String;
        /// Milvus's number of the data type.
        data_type: i32;
        /// Parameters such as `dim` and `max_length`.
        type_params: Vec<KeyValue>;
        /// Only written by old Milvus releases.
        index_params: Vec<KeyValue>;
        /// Whether Milvus generates the primary key.
        "autoID" auto_id: bool;
        /// 0 created, 1 creating, 2 dropping, 3 dropped.
        state: i32;
        /// Element type of an array.
        element_type: i32;
        /// Written by old releases in an ambiguous form; use [`FieldSchema::encoded_default`].
        default_value: Option<serde_json::Value>;
        /// Whether this field stores all values without a field in the schema.
        is_dynamic: bool;
        is_partition_key: bool;
        /// Whether this is the clustering key; only written by Eyrie.
        is_clustering_key: bool;
        /// Whether values may be null.
        nullable: bool;
        /// Encoded default value as text; written by release 0.5.
        default_value_proto: String;
        /// Whether a function computes the field.
        is_function_output: bool;
        /// Encoded default value in base64; preferred.
        default_value_base64: String;
        /// Whether the elements of an array may be null (3.0.6).
        element_nullable: bool;
        /// The encoded type of an array of arrays, in base64 (3.0.6).
        type_schema: String;
        /// Milvus's other protobuf fields, encoded, in base64; only written by Eyrie.
        "eyrie_unnamed" unnamed: String;
    }

    /// A function that computes fields.
    FunctionSchema {
        name: String;
        id: i64;
        description: String;
        /// 1 BM25, 2 text embedding.
        "type" kind: i32;
        input_field_names: Vec<String>;
        input_field_ids: Vec<i64>;
        output_field_names: Vec<String>;
        output_field_ids: Vec<i64>;
        /// The parameters.
        params: Vec<KeyValue>;
        /// Milvus's other protobuf fields, encoded, in base64; only written by Eyrie.
        "eyrie_unnamed" unnamed: String;
    }

    StructArrayField {
        /// The field ID.
        "fieldID" field_id: i64;
        name: String;
        description: String;
        fields: Vec<FieldSchema>;
        /// The parameters.
        type_params: Vec<KeyValue>;
        /// Whether values may be null.
        nullable: bool;
        /// Milvus's other protobuf fields, encoded, in base64; only written by Eyrie.
        "eyrie_unnamed" unnamed: String;
    }

    IndexInfo {
        /// Name of the indexed field.
        field_name: String;
        index_name: String;
        index_type: String;
        /// The parameters.
        params: BTreeMap<String, String>;
        /// The index ID. This and all following fields are only written with `--backup_index_extra`.
        index_id: i64;
        /// ID of the indexed field.
        field_id: i64;
        /// Hybrid timestamp of the creation.
        create_time: u64;
        /// Type parameters.
        type_params: Vec<KeyValue>;
        /// Index parameters.
        index_params: Vec<KeyValue>;
        /// Index parameters as set by the user.
        user_index_params: Vec<KeyValue>;
        /// Whether Milvus chose the index type.
        is_auto_index: bool;
        /// Minimum version of the index engine.
        min_index_version: i32;
        /// Maximum version of the index engine.
        max_index_version: i32;
    }

    PartitionBackup {
        /// The partition ID in Milvus.
        partition_id: i64;
        partition_name: String;
        collection_id: i64;
        segment_backups: Vec<SegmentBackup>;
        /// Size of the logs in bytes.
        size: i64, always;
        /// The load state, as for a collection.
        load_state: String;
    }

    SegmentBackup {
        /// The segment ID in Milvus.
        segment_id: i64;
        collection_id: i64;
        /// The partition ID, or [`ALL_PARTITIONS`].
        partition_id: i64;
        /// Number of rows, including deleted ones.
        num_of_rows: i64;
        /// Insert logs by field.
        binlogs: Vec<FieldLogs>;
        /// Statistics logs; only written by old releases.
        statslogs: Vec<FieldLogs>;
        /// Delta logs.
        deltalogs: Vec<FieldLogs>;
        /// Size of the logs in bytes.
        size: i64, always;
        /// ID of the group folder: 0 in the oldest layout, else usually the segment ID.
        group_id: i64;
        /// Only written by old releases.
        backuped: bool;
        /// Whether this is an L0 segment, which contains only deletes.
        is_l0: bool;
        /// The virtual channel.
        v_channel: String;
        /// Storage version: 0 and 1 use a log per field, 2 a log per column group.
        storage_version: i64;
        /// When its import was committed, in Milvus 3.0; otherwise 0. Only Eyrie writes and reads it.
        commit_timestamp: u64;
        /// For storage version 3, what its manifest says beside the logs; only written by Eyrie.
        "eyrie_folder" folder: Option<SegmentFolder>;
    }

    /// The files of a segment with storage version 3.
    SegmentFolder {
        /// The path of its manifest, below Milvus's root path.
        manifest: String;
        /// The fields of each column group. The first is the ID of the group.
        groups: Vec<Vec<i64>>;
        /// The files with the long texts of each TEXT field. Other segments of its partition may have them, too.
        long_texts: Vec<FieldLogs>;
    }

    /// The logs of one field.
    FieldLogs {
        /// ID of the field or column group; 0 for deletes.
        "fieldID" field_id: i64;
        /// The logs.
        binlogs: Vec<Log>;
    }

    Log {
        /// Number of rows, if known.
        entries_num: i64;
        /// Timestamp of the earliest row, if known.
        timestamp_from: u64;
        /// Timestamp of the latest row, if known.
        timestamp_to: u64;
        /// The original path in Milvus's bucket.
        log_path: String;
        /// Size in bytes.
        log_size: i64, always;
        /// The log ID, which is the last component of the path.
        log_id: i64;
    }

    /// Users, roles and grants.
    RbacMeta {
        /// Users with password hashes.
        users: Vec<UserInfo>;
        roles: Vec<Named>;
        /// Privileges of roles.
        grants: Vec<Grant>;
        /// Privilege groups (2.5).
        privilege_groups: Vec<PrivilegeGroup>;
    }

    /// A message with only a name.
    Named {
        name: String;
    }

    UserInfo {
        /// The name.
        user: String;
        /// The password hash.
        password: String;
        roles: Vec<Named>;
    }

    /// A privilege of a role.
    Grant {
        role: Option<Named>;
        /// The object type.
        object: Option<Named>;
        object_name: String;
        /// The grantor and the privilege.
        grantor: Option<Grantor>;
        /// The database.
        db_name: String;
    }

    /// A grantor and the granted privilege.
    Grantor {
        /// The user who granted the privilege.
        user: Option<Named>;
        privilege: Option<Named>;
    }

    PrivilegeGroup {
        group_name: String;
        privileges: Vec<Named>;
    }
}

impl CollectionBackup {
    /// The database name, with `default` for an empty one.
    pub fn database(&self) -> &str {
        if self.db_name.is_empty() { "default" } else { &self.db_name }
    }

    /// The fields of its schema.
    pub fn fields(&self) -> impl Iterator<Item = &FieldSchema> {
        self.schema.iter().flat_map(|schema| &schema.fields)
    }

    /// The ID of its primary key.
    pub fn key_field_id(&self) -> Option<i64> {
        self.fields().find(|field| field.is_primary_key).map(|field| field.field_id)
    }

    /// All segments: those of partitions, and the L0 segments for all partitions.
    pub fn segments(&self) -> impl Iterator<Item = &SegmentBackup> {
        self.partition_backups.iter().flat_map(|partition| &partition.segment_backups).chain(&self.l0_segments)
    }

    /// Number of rows in the logs, including deleted ones.
    pub fn rows(&self) -> i64 {
        self.segments().filter(|segment| !segment.is_l0).map(|segment| segment.num_of_rows).sum()
    }
}

impl SegmentBackup {
    /// The number of entries in its delta logs, as far as they are recorded.
    pub fn count_deletes(&self) -> u64 {
        self.deltalogs.iter().flat_map(|field| &field.binlogs).map(|log| log.entries_num.unsigned_abs()).sum()
    }

    /// Size of all logs in bytes.
    pub fn logs_len(&self) -> i64 {
        self.binlogs.iter().chain(&self.deltalogs).flat_map(|logs| &logs.binlogs).map(|log| log.log_size).sum()
    }
}
