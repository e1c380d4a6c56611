//! Milvus 3.0: the places of its files with local storage, and below a prefix.

use std::path::{Path, PathBuf};

use eyrie_archive::config::{Config, MilvusSection};
use eyrie_archive::unguarded::index::read_index;
use eyrie_capture::snapshot::BackupJob;
use eyrie_milvus_formats::local_storage::{DEFAULT_SUBFOLDER, MIGRATION_LOCK};
use eyrie_milvus_formats::proto::{
    Binlog, CollectionInfo, CollectionSchema, FieldBinlog, JsonKeyStats, SegmentInfo, SnapshotInfo,
};
use eyrie_milvus_formats::transform::ChangeReason;
use eyrie_object_storage::bucket::{Bucket, BucketConfig, BucketUrl};
use eyrie_object_storage::crypto::Identities;
use eyrie_object_storage::progress::Reporter;
use eyrie_restore::heal::{self, HealReport, HealRequest};
use eyrie_restore::live::{self, BucketVerdict};
use eyrie_restore::whole::{
    Changes, Clearance, MetadataTarget, ObjectMode, ObjectRoot, ObjectsTarget, Request, prepare,
};
use eyrie_source::milvus_bucket::MilvusBucket;
use eyrie_test_support::assert_says;
use futures::TryStreamExt;
use prost::Message;

use crate::common::segment::read_segment;
use crate::common::snapshot::{Lists, SegmentFile, description};
use crate::common::{Etcd, backup, take, verbatim};

const FLUSHED: i32 = 4;
const SEGMENT: &str = "by-dev/meta/datacoord-meta/s/100/101/200";
const INSERT_LOG: &str = "insert_log/100/101/200/0/7";
const STATS_LOG: &str = "stats_log/100/101/200/102/8";
const MANIFEST_FOLDER: &str = "files/insert_log/100/101/200";
const SNAPSHOT_JSON: &str = "snapshots/100/metadata/7.json";
const SNAPSHOT_AVRO: &str = "snapshots/100/manifests/7/200.avro";
/// A log that only the snapshot names.
const OLD_LOG: &str = "insert_log/100/101/200/0/6";

/// A Milvus with local storage and one collection, and its archive.
struct Local {
    etcd: Etcd,
    dir: tempfile::TempDir,
}

impl Local {
    async fn start(release: &str) -> Self {
        let mut etcd = Etcd::start().await;
        let schema = Some(CollectionSchema { name: "birds".into(), ..CollectionSchema::default() });
        let collection = CollectionInfo { id: 100, db_id: 1, schema, ..CollectionInfo::default() };
        etcd.put("by-dev/meta/root-coord/database/collection-info/1/100", collection.encode_to_vec()).await;
        etcd.put("by-dev/meta/session/version", release).await;

        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("archive")).unwrap();
        Self { etcd, dir }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// The subfolder of a Milvus that sees its folder under the same path as Eyrie.
    fn own_subfolder(&self) -> String {
        format!("{}/", self.path("milvus").strip_prefix("/").unwrap().display())
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        let file = self.path("milvus").join(name);
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, content).unwrap();
    }

    async fn put_segment(&mut self, storage_version: i64, manifest_path: String) {
        self.etcd.put(SEGMENT, describe_segment(storage_version, manifest_path).encode_to_vec()).await;
    }

    /// Adds a segment of storage version 2, as a container of Milvus 3.0.0 writes it.
    async fn add_nested_segment(&mut self) {
        self.add_segment_with_rows_at(&format!("{DEFAULT_SUBFOLDER}{INSERT_LOG}")).await;
    }

    async fn add_segment_with_rows_at(&mut self, path: &str) {
        self.write(path, "rows");
        self.write(STATS_LOG, "statistics");
        for (kind, field_id, log_id) in [("binlog", 0, 7), ("statslog", 102, 8)] {
            let binlogs = vec![Binlog { log_id, entries_num: 10, ..Binlog::default() }];
            let logs = FieldBinlog { field_id, binlogs, ..FieldBinlog::default() };
            let key = format!("by-dev/meta/datacoord-meta/{kind}/100/101/200/{field_id}");
            self.etcd.put(key, logs.encode_to_vec()).await;
        }
        self.put_segment(2, String::new()).await;
    }

    async fn add_json_statistics(&mut self) {
        self.write("json_stats/3/9/1/100/101/200/102/meta.json", "{}");
        let files = vec!["meta.json".into()];
        let json = JsonKeyStats { field_id: 102, version: 1, build_id: 9, data_format: 3, files, ..Default::default() };
        let info = SegmentInfo { json_key_stats: [(102, json)].into(), ..describe_segment(2, String::new()) };
        self.etcd.put(SEGMENT, info.encode_to_vec()).await;
    }

    async fn add_snapshot(&mut self) {
        let root = self.path("milvus").display().to_string();
        let log = format!("{root}/{OLD_LOG}");
        self.write(OLD_LOG, "old rows");
        self.write(SNAPSHOT_AVRO, SegmentFile { id: 200, storage_version: 2, log: &log }.encode(Lists::Sized));
        self.write(SNAPSHOT_JSON, description(&root, &[200], ""));

        let location = format!("{root}/{SNAPSHOT_JSON}");
        let snapshot = SnapshotInfo { name: "nightly".into(), id: 7, collection_id: 100, location, state: 2 };
        self.etcd.put("by-dev/meta/datacoord-meta/snapshot/100/7", snapshot.encode_to_vec()).await;
    }

    async fn add_segment_with_manifest(&mut self) {
        for (path, content) in read_segment(&["stories"], 1) {
            self.write(&path, content);
        }
        self.put_segment(3, format!(r#"{{"ver":1,"base_path":"{MANIFEST_FOLDER}"}}"#)).await;
    }

    async fn take_backup(&self) -> BackupJob {
        let job = self.describe_backup().await;
        assert_eq!(take(&job).await.unwrap().holes, 0);
        job
    }

    async fn describe_backup(&self) -> BackupJob {
        let mut section = MilvusSection::of_bucket(describe_folder(&self.path("milvus")));
        section.settings = Some(self.path("milvus.yaml")).filter(|file| file.exists());
        let archive = describe_folder(&self.path("archive"));
        let plain = backup(&self.etcd, None, &Bucket::open(&archive).unwrap()).await;

        let milvus = Some(MilvusBucket::open(&section).unwrap());
        let config = Config { milvus: Some(section), archive, state: Some(self.path("state")), ..plain.config.clone() };
        BackupJob { milvus, config, ..plain }
    }

    /// Restores into the empty folder `target`, and returns the `localStorage.path` of the restored settings.
    async fn restore(&self, job: &BackupJob) -> String {
        let target = self.path("target");
        std::fs::create_dir(&target).unwrap();
        let bucket = Bucket::open(&describe_folder(&target)).unwrap();
        let mut request = self.request_restore(bucket, ObjectRoot::folder(&target.display().to_string()));
        request.invocation.archive = Some(job.config.archive.clone());
        let prepared = prepare(&job.archive, request, Clearance::PrivateTargets, &Reporter::none()).await.unwrap();
        let settings = prepared.plan().settings.clone().unwrap();

        let done = prepared.run(&Reporter::none()).await.unwrap();
        assert!(!done.lacks_objects, "{done}");
        settings.essential.into_iter().find(|(name, _)| name == "localStorage.path").unwrap().1
    }

    /// Restores into the folder `target`, which has files already, and returns the report.
    async fn restore_into_existing(&self, job: &BackupJob) -> String {
        let target = self.path("target");
        let bucket = Bucket::open(&describe_folder(&target)).unwrap();
        let mut request = self.request_restore(bucket, ObjectRoot::folder(&target.display().to_string()));
        request.metadata = Some(MetadataTarget::Snapshot(self.path("again.db")));
        let ObjectMode::Restore(objects) = &mut request.objects else { unreachable!() };
        objects.from = Some(ObjectRoot::folder(&self.path("milvus").display().to_string()));
        objects.into_existing = true;

        let prepared = prepare(&job.archive, request, Clearance::PrivateTargets, &Reporter::none()).await.unwrap();
        prepared.run(&Reporter::none()).await.unwrap().to_string()
    }

    fn request_restore(&self, bucket: Bucket, at: ObjectRoot) -> Request {
        Request {
            metadata: Some(MetadataTarget::Snapshot(self.path("restored.db"))),
            objects: ObjectMode::Restore(ObjectsTarget { bucket, at: Some(at), from: None, into_existing: false }),
            changes: Some(Changes::default()),
            ..verbatim(self.dir.path())
        }
    }
}

fn describe_segment(storage_version: i64, manifest_path: String) -> SegmentInfo {
    SegmentInfo {
        id: 200,
        collection_id: 100,
        partition_id: 101,
        num_of_rows: 10,
        state: FLUSHED,
        storage_version,
        manifest_path,
        ..SegmentInfo::default()
    }
}

fn describe_folder(path: &Path) -> BucketConfig {
    BucketConfig::new(BucketUrl::File(path.to_owned()))
}

/// The real names of the logs in a folder.
async fn list_logs(folder: &Path) -> Vec<String> {
    let bucket = Bucket::open(&describe_folder(folder)).unwrap();
    let mut names: Vec<String> = bucket.list("").map_ok(|entry| entry.key).try_collect().await.unwrap();
    names.retain(|name| name.contains("_log/"));
    names.sort();
    names
}

async fn run_heal(config: &Config) -> HealReport {
    let prepared = heal::prepare(config, &Identities::default(), HealRequest::default(), &Reporter::none()).await;
    prepared.unwrap().run(&Reporter::none()).await.unwrap()
}

#[tokio::test]
async fn a_restore_puts_local_files_where_the_release_looks_for_them() {
    for (release, was_migrated, is_nested) in [("3.0.0", false, true), ("3.0.0", true, false), ("3.0.2", false, false)]
    {
        let mut local = Local::start(release).await;
        local.add_nested_segment().await;
        let job = local.take_backup().await;

        let target = local.path("target");
        std::fs::create_dir(&target).unwrap();
        if was_migrated {
            std::fs::write(target.join(MIGRATION_LOCK), "").unwrap();
        }
        let bucket = Bucket::open(&describe_folder(&target)).unwrap();
        let mut request = local.request_restore(bucket, ObjectRoot::folder(&target.display().to_string()));
        if let ObjectMode::Restore(to) = &mut request.objects {
            to.into_existing = was_migrated;
        }
        let prepared = prepare(&job.archive, request, Clearance::PrivateTargets, &Reporter::none()).await.unwrap();
        let done = prepared.run(&Reporter::none()).await.unwrap();

        let subfolder = if is_nested { target.strip_prefix("/").unwrap() } else { Path::new("") };
        let mut expected = [subfolder.join(INSERT_LOG).display().to_string(), STATS_LOG.to_owned()];
        expected.sort();
        assert!(!done.lacks_objects, "{done}");
        assert_eq!(list_logs(&target).await, expected, "{release}");
    }
}

#[tokio::test]
async fn statistics_that_the_release_cannot_load_from_local_storage_are_left_out() {
    for (release, is_left_out) in [("3.0.0", true), ("3.0.2", false)] {
        let mut local = Local::start(release).await;
        local.add_nested_segment().await;
        local.add_json_statistics().await;
        let job = local.take_backup().await;

        let target = local.path("target");
        std::fs::create_dir(&target).unwrap();
        let bucket = Bucket::open(&describe_folder(&target)).unwrap();
        let request = local.request_restore(bucket, ObjectRoot::folder(&target.display().to_string()));
        let prepared = prepare(&job.archive, request, Clearance::PrivateTargets, &Reporter::none()).await.unwrap();

        let plan = prepared.plan();
        assert_eq!(plan.changes[0].counts.contains_key(&ChangeReason::Rebuild), is_left_out, "{plan}");
        assert_eq!(plan.to_string().contains("common.enabledJSONShredding: false"), is_left_out, "{plan}");
    }
}

#[tokio::test]
async fn rows_in_an_unknown_place_are_restored_there_also_after_a_restart_of_the_backup() {
    let moved = format!("a/{INSERT_LOG}");
    let mut local = Local::start("3.0.2").await;
    local.add_segment_with_rows_at(&moved).await;
    local.take_backup().await;
    local.etcd.put("other", "a later revision").await;

    local.restore(&local.take_backup().await).await;

    assert_eq!(list_logs(&local.path("target")).await, [moved.as_str(), INSERT_LOG, STATS_LOG]);
    assert_eq!(std::fs::read(local.path("target").join(&moved)).unwrap(), b"rows");
}

#[tokio::test]
async fn a_file_of_another_size_elsewhere_does_not_replace_a_lost_one() {
    let mut local = Local::start("3.0.2").await;
    local.add_segment_with_rows_at(&format!("copy/{INSERT_LOG}")).await;
    let binlogs = vec![Binlog { log_id: 7, entries_num: 10, log_size: 500, memory_size: 800, ..Binlog::default() }];
    let logs = FieldBinlog { binlogs, ..FieldBinlog::default() };
    local.etcd.put("by-dev/meta/datacoord-meta/binlog/100/101/200/0", logs.encode_to_vec()).await;

    assert_ne!(take(&local.describe_backup().await).await.unwrap().holes, 0);
}

#[tokio::test]
async fn a_stray_file_does_not_replace_a_lost_one_of_a_release_whose_folders_are_known() {
    let mut local = Local::start("2.6.20").await;
    local.add_segment_with_rows_at(&format!("copy/{INSERT_LOG}")).await;
    let job = local.describe_backup().await;

    assert_ne!(take(&job).await.unwrap().holes, 0);

    let catalog = job.archive.read_catalog().await.unwrap().catalog;
    let index = read_index(job.archive.unguarded().bucket(), &catalog).await.unwrap();
    assert!(index.entries().all(|entry| !entry.source.as_str().starts_with("copy/")));
}

#[tokio::test]
async fn a_stray_file_does_not_replace_a_lost_one_whose_segment_is_in_the_expected_folder() {
    let mut local = Local::start("3.0.2").await;
    local.add_segment_with_rows_at(&format!("copy/{INSERT_LOG}")).await;
    local.write("insert_log/100/101/200/1/6", "other columns");

    assert_ne!(take(&local.describe_backup().await).await.unwrap().holes, 0);
}

#[tokio::test]
async fn archived_files_that_a_new_release_has_moved_are_restored_to_their_new_place() {
    let moved = format!("a/{INSERT_LOG}");
    let mut local = Local::start("3.0.2").await;
    local.add_segment_with_rows_at(INSERT_LOG).await;
    local.take_backup().await;
    std::fs::remove_file(local.path("milvus").join(INSERT_LOG)).unwrap();
    local.write(&moved, "rows");
    local.etcd.put("by-dev/meta/session/version", "3.0.3").await;
    let job = local.take_backup().await;
    let target = local.path("target");

    local.restore(&job).await;
    assert_eq!(list_logs(&target).await, [moved.as_str(), INSERT_LOG, STATS_LOG]);

    // as after a restore that was interrupted between the two copies
    std::fs::remove_file(target.join(INSERT_LOG)).unwrap();
    let done = local.restore_into_existing(&job).await;
    assert_eq!(list_logs(&target).await, [moved.as_str(), INSERT_LOG, STATS_LOG]);
    assert_says!(done, "copies_can_prevent_the_start", "/a");
}

#[tokio::test]
async fn a_rollback_after_an_upgrade_leaves_no_file_in_both_places() {
    let mut local = Local::start("3.0.0").await;
    local.add_segment_with_rows_at(&format!("data/milvus/{INSERT_LOG}")).await;
    let job = local.take_backup().await;
    let target = local.path("target");
    std::fs::create_dir(&target).unwrap();
    std::fs::write(target.join(MIGRATION_LOCK), "").unwrap();

    let done = local.restore_into_existing(&job).await;

    assert_eq!(list_logs(&target).await, [INSERT_LOG, STATS_LOG]);
    assert_says!(done, "start_the_later_release");
}

#[tokio::test]
async fn a_file_in_both_places_leaves_the_check_incomplete() {
    use BucketVerdict::{Incomplete, Intact};

    // After a rollback, the keys are of 3.0.0, but the later release is about to start.
    for (release, verdict) in [("3.0.2", Incomplete), ("3.0.0", Incomplete), ("2.6.20", Intact)] {
        let mut local = Local::start(release).await;
        local.add_segment_with_rows_at(INSERT_LOG).await;
        local.write(MIGRATION_LOCK, "");
        local.write(&format!("{DEFAULT_SUBFOLDER}{OLD_LOG}"), "Milvus moves this file up");
        let config = local.take_backup().await.config;
        assert_eq!(live::check_configured(&config).await.unwrap().verdict, Intact, "{release}");

        local.write(&format!("{DEFAULT_SUBFOLDER}{INSERT_LOG}"), "rows");

        assert_eq!(live::check_configured(&config).await.unwrap().verdict, verdict, "{release}");
    }
}

#[tokio::test]
async fn a_file_in_both_places_is_reported_beside_damage_with_advice_that_keeps_the_only_copy() {
    let mut local = Local::start("3.0.2").await;
    local.add_nested_segment().await;
    local.write(MIGRATION_LOCK, "");
    local.write(OLD_LOG, "old rows");
    local.write(&format!("{DEFAULT_SUBFOLDER}{OLD_LOG}"), "old rows");

    let report = live::check_configured(&local.take_backup().await.config).await.unwrap();

    assert_eq!((report.misplaced.len(), report.unchecked.len()), (1, 1), "{report:?}");
    assert_says!(report.unchecked[0], "copy_up_before_removing");
}

#[tokio::test]
async fn a_stray_copy_of_a_lost_file_that_the_archive_has_is_not_archived() {
    let mut first = Local::start("3.0.3").await;
    first.add_segment_with_rows_at(INSERT_LOG).await;
    first.take_backup().await;
    std::fs::remove_file(first.path("milvus").join(INSERT_LOG)).unwrap();

    // A new timeline compares all objects again.
    let mut second = Local { dir: first.dir, ..Local::start("3.0.2").await };
    second.add_segment_with_rows_at(&format!("copy/{INSERT_LOG}")).await;
    let job = second.describe_backup().await;
    take(&job).await.unwrap();

    let catalog = job.archive.read_catalog().await.unwrap().catalog;
    let index = read_index(job.archive.unguarded().bucket(), &catalog).await.unwrap();
    assert_eq!(catalog.timelines().count(), 2);
    assert!(index.entries().all(|entry| !entry.source.as_str().starts_with("copy/")));
}

#[tokio::test]
async fn the_archive_shows_the_subfolder_of_a_container() {
    for has_settings in [true, false] {
        let nested = format!("data/milvus/{INSERT_LOG}");
        let mut local = Local::start("3.0.0").await;
        local.add_segment_with_rows_at(&nested).await;
        if has_settings {
            let settings = "common:\n  storageType: local\nlocalStorage:\n  path: /data/milvus/\n";
            std::fs::write(local.path("milvus.yaml"), settings).unwrap();
        }

        let local_path = local.restore(&local.take_backup().await).await;

        assert_eq!(list_logs(&local.path("target")).await, [nested.as_str(), STATS_LOG], "{has_settings}");
        assert_eq!(local_path, "/data/milvus");
    }
}

#[tokio::test]
async fn a_nested_file_is_healed_in_its_subfolder() {
    let mut local = Local::start("3.0.0").await;
    local.add_nested_segment().await;
    let job = local.take_backup().await;
    let before = list_logs(&local.path("milvus")).await;
    std::fs::remove_file(local.path("milvus").join(DEFAULT_SUBFOLDER).join(INSERT_LOG)).unwrap();

    let report = run_heal(&job.config).await;

    assert_eq!((report.healed, report.files_copied), (true, 1), "{report:?}");
    assert_eq!(list_logs(&local.path("milvus")).await, before);
}

#[tokio::test]
async fn a_file_where_another_release_reads_it_is_reported_and_moved() {
    let nested = format!("{DEFAULT_SUBFOLDER}{INSERT_LOG}");
    for (release, is_migrated, from, to) in [
        ("3.0.0", false, INSERT_LOG, nested.as_str()),
        ("3.0.2", true, nested.as_str(), INSERT_LOG),
        ("2.6.20", false, nested.as_str(), INSERT_LOG),
    ] {
        let mut local = Local::start(release).await;
        local.add_segment_with_rows_at(from).await;
        std::fs::write(local.path("milvus.yaml"), "common:\n  storageType: local\n").unwrap();
        if is_migrated {
            local.write(MIGRATION_LOCK, "");
        }
        let job = local.take_backup().await;

        let found = live::check_configured(&job.config).await.unwrap();
        assert_eq!((found.verdict, found.misplaced.len()), (BucketVerdict::Damaged, 1), "{release}");
        let report = run_heal(&job.config).await;

        assert_eq!((report.healed, report.files_moved, report.files_copied), (true, 1, 0), "{report:?}");
        let mut expected = [to, STATS_LOG];
        expected.sort_unstable();
        assert_eq!(list_logs(&local.path("milvus")).await, expected, "{release}");
    }
}

#[tokio::test]
async fn rows_in_another_subfolder_than_the_settings_name_leave_the_check_incomplete() {
    let mut local = Local::start("3.0.0").await;
    let nested = format!("{}{INSERT_LOG}", local.own_subfolder());
    local.add_segment_with_rows_at(&nested).await;
    std::fs::write(local.path("milvus.yaml"), "common:\n  storageType: local\n").unwrap();

    let report = live::check_configured(&local.take_backup().await.config).await.unwrap();

    assert_eq!(report.verdict, BucketVerdict::Incomplete, "{report:?}");
}

#[tokio::test]
async fn rows_are_not_moved_between_subfolders_without_the_settings() {
    let mut local = Local::start("3.0.0").await;
    let nested = format!("{}{INSERT_LOG}", local.own_subfolder());
    local.add_segment_with_rows_at(&nested).await;
    std::fs::create_dir_all(local.path("milvus").join(DEFAULT_SUBFOLDER)).unwrap();
    let config = local.take_backup().await.config;

    let prepared = heal::prepare(&config, &Identities::default(), HealRequest::default(), &Reporter::none()).await;

    let why = prepared.unwrap_err().to_string();
    assert_says!(why, "subfolder_is_ambiguous");
}

#[tokio::test]
async fn a_moved_file_does_not_count_as_read() {
    let mut local = Local::start("2.6.20").await;
    local.add_nested_segment().await;
    let config = local.take_backup().await.config;
    local.write(&format!("{DEFAULT_SUBFOLDER}{INSERT_LOG}"), "ROWS");

    for (is_healed, files_copied) in [(false, 0), (true, 1)] {
        let request = HealRequest { read_data: true, ..HealRequest::default() };
        let prepared = heal::prepare(&config, &Identities::default(), request, &Reporter::none()).await.unwrap();
        let report = prepared.run(&Reporter::none()).await.unwrap();

        assert_eq!((report.healed, report.files_copied), (is_healed, files_copied), "{report:?}");
    }
}

#[tokio::test]
async fn nested_files_that_a_later_release_has_not_moved_leave_the_check_incomplete() {
    let mut local = Local::start("3.0.2").await;
    local.add_nested_segment().await;

    let report = live::check_configured(&local.take_backup().await.config).await.unwrap();

    assert_eq!(report.verdict, BucketVerdict::Incomplete, "{report:?}");
}

#[tokio::test]
async fn a_manifest_is_not_restored_below_a_prefix_that_its_path_lacks() {
    let mut local = Local::start("3.0.0").await;
    local.add_segment_with_manifest().await;
    let job = local.take_backup().await;

    let request = local.request_restore(Bucket::memory().below("second").unwrap(), ObjectRoot::bucket("files"));
    let why =
        prepare(&job.archive, request, Clearance::PrivateTargets, &Reporter::none()).await.unwrap_err().to_string();

    assert!(why.contains("--to-bucket-root second/files"), "{why}");
}

#[tokio::test]
async fn a_manifest_is_not_restored_to_another_root_with_unchanged_keys() {
    let mut local = Local::start("3.0.0").await;
    local.add_segment_with_manifest().await;
    let job = local.take_backup().await;

    let request = Request { changes: None, ..local.request_restore(Bucket::memory(), ObjectRoot::bucket("other")) };
    let why =
        prepare(&job.archive, request, Clearance::PrivateTargets, &Reporter::none()).await.unwrap_err().to_string();

    assert_says!(why, "release_must_be_named", "--for-milvus");
}

#[tokio::test]
async fn one_repair_restores_a_snapshot_and_all_that_its_files_list() {
    let mut local = Local::start("3.0.2").await;
    local.add_segment_with_rows_at(INSERT_LOG).await;
    local.add_snapshot().await;
    let job = local.take_backup().await;
    for name in [SNAPSHOT_JSON, SNAPSHOT_AVRO, OLD_LOG] {
        std::fs::remove_file(local.path("milvus").join(name)).unwrap();
    }

    let report = run_heal(&job.config).await;

    assert!(report.healed && report.files_copied == 3, "{:?}", report.lines());
}

#[tokio::test]
async fn a_snapshot_whose_file_has_no_copy_is_named_with_its_remedy() {
    let mut local = Local::start("3.0.2").await;
    local.add_segment_with_rows_at(INSERT_LOG).await;
    let job = local.take_backup().await;
    local.add_snapshot().await;
    std::fs::remove_file(local.path("milvus").join(SNAPSHOT_AVRO)).unwrap();

    let text = run_heal(&job.config).await.lines().join("\n");

    assert_says!(text, "snapshot_is_unusable", "nightly", "default.birds");
    assert_says!(text, "snapshot_should_be_dropped", "nightly", "default.birds");
}
