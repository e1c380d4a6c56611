//! `restore`: restores metadata and objects.

use std::path::{Path, PathBuf};

use eyrie_agent::recovery::check_target;
use eyrie_archive::config::{Config, QueueConfig};
use eyrie_archive::{Archive, Error, Result};
use eyrie_disk::datadir::DataDirFormat;
use eyrie_object_storage::bucket::{Bucket, BucketUrl};
use eyrie_restore::collection::{CollectionRequest, RestorePoint, Selection};
use eyrie_restore::limits::BUMP_REVISION;
use eyrie_restore::render::Operation;
use eyrie_restore::whole::{
    Changes, Clearance, ClusterTarget, InstanceSelection, Invocation, MemberTarget, MetadataTarget, NamedRelease,
    ObjectMode, ObjectRoot, ObjectsTarget, OldQueue, OldQueueUse, QueueTarget, Request, Shard,
};
use eyrie_source::milvus_bucket::MilvusBucket;
use eyrie_source::queue::apply_queue_switch;
use eyrie_text::command_name;

use super::collection::{self, MilvusFlags, SelectionFlags};
use super::settings::{Moment, Settings, target_bucket};
use super::whole::{self, renderer};
use super::{Exit, OrExit, Output, invalid, invalid_from};
use crate::progress::Progress;
use crate::utl::cluster::{Bootstrap, parse_cluster};

/// The flags that have no meaning in a restore into a running Milvus.
const OF_FULL_RESTORE: [&str; 9] = [
    "MetadataFlags",
    "QueueFlags",
    "metadata_only",
    "objects_only",
    "to_bucket",
    "to_bucket_config",
    "to_bucket_root",
    "into_existing",
    "shard",
];

#[derive(clap::Args)]
#[command(after_long_help = "\
Common tasks (docs/runbooks has a page for each):
  List what can be restored:  eyrie backup list
  Preview the restore:        eyrie restore --data-dir NEW --dry-run
  A collection was dropped:   eyrie restore --collection birds --at before-drop
  An earlier copy of it:      eyrie restore --collection birds --at 10:42:06 --as birds_before
  etcd is lost:               eyrie restore --metadata-only --data-dir NEW
  The bucket is lost:         eyrie restore --objects-only --into-existing
  Everything is lost:         eyrie restore --data-dir NEW
  State at a given time:      … --at 2026-11-22T12:00:00Z
  A cluster of three:         … --data-dir NEW --initial-cluster a=http://10.0.0.1:2380,b=http://10.0.0.2:2380,c=…
  For etcd, also embedded:    … --data-dir NEW --data-dir-format etcd
  For etcd's tools:           … --to etcd-snapshot FILE --for-milvus --into-existing
  Another message queue:      … --to-queue rocksmq:///var/lib/milvus/rdb_data
  Objects are missing:        … --partial
  On several machines:        … --at 4711 --shard 2/8 on each, then once without --shard
  For an older Milvus:        … --for-milvus 2.6

Without --at, the newest point in time is restored. If etcd restarted empty, the last point in time before that is used.

Exit code: 0 restored and verified, 1 failed (run the same command again to continue), 2 nothing was changed,
3 copied, but this release does not understand enough of this Milvus to verify the rows,
4 restored in part (the warnings say what is missing or may differ).")]
#[command(group = clap::ArgGroup::new("selection").conflicts_with_all(OF_FULL_RESTORE))]
pub(super) struct Restore {
    #[command(flatten)]
    pub(super) settings: Settings,
    #[command(flatten)]
    moment: Moment<RestorePoint>,
    #[command(flatten)]
    selection: SelectionFlags,
    #[command(flatten)]
    milvus: MilvusFlags,
    #[command(flatten)]
    metadata: MetadataFlags,
    #[command(flatten)]
    objects: ObjectFlags,
    #[command(flatten)]
    queue: QueueFlags,
    /// Print what would be restored and what would be lost, and change nothing
    #[arg(long, short = 'n', help_heading = None::<&str>)]
    pub(super) dry_run: bool,
    /// Folder for temporary files; needs space for twice the metadata
    #[arg(long, value_name = "DIR", help_heading = None::<&str>)]
    scratch: Option<PathBuf>,
    #[command(flatten)]
    output: Output,
}

/// Where the metadata goes, and what is changed in it.
#[derive(clap::Args, Default)]
#[command(next_help_heading = "All of Milvus: metadata")]
struct MetadataFlags {
    /// New data directory; with several members in --initial-cluster and no --name, the parent folder of their directories
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Which server the data directory is for: eyrie, or etcd (including the etcd embedded in Milvus) [default: eyrie]
    #[arg(long, hide_short_help = true, value_name = "SERVER", requires = "data_dir")]
    data_dir_format: Option<DataDirFormat>,
    /// Directory for the write-ahead log, if not in the data directory
    #[arg(long, hide_short_help = true, value_name = "DIR", requires = "data_dir")]
    wal_dir: Option<PathBuf>,
    /// Member to restore
    #[arg(long, hide_short_help = true, value_name = "NAME")]
    name: Option<String>,
    /// All members of the new cluster: name=peer-URL,…
    #[arg(long, hide_short_help = true, value_name = "LIST")]
    initial_cluster: Option<String>,
    /// Token of the new cluster, from which its IDs are computed [default: a new token for this archive]
    #[arg(long, hide_short_help = true, value_name = "WORD")]
    initial_cluster_token: Option<String>,
    /// Peer URLs of the member [default: those in --initial-cluster]
    #[arg(long, hide_short_help = true, value_name = "URL,...")]
    initial_advertise_peer_urls: Option<String>,
    /// Write a snapshot file for etcd's tools instead of data directories: `--to etcd-snapshot FILE`
    #[arg(long, hide_short_help = true, num_args = 2, value_names = ["FORM", "FILE"], conflicts_with = "data_dir")]
    to: Vec<String>,
    /// Adapt Milvus's keys so that Milvus starts (default for data directories). With the version of an older Milvus, such as 2.6.15:
    /// restore only if that version can read the keys
    #[arg(long, hide_short_help = true, value_name = "VERSION")]
    for_milvus: Option<Option<NamedRelease>>,
    /// Restore keys unmodified and all archived objects, including stale sessions, queue positions and replaced segments
    #[arg(long, hide_short_help = true, conflicts_with_all = ["for_milvus", "to_root_path", "keep_queue", "QueueFlags"])]
    verbatim: bool,
    /// New etcd.rootPath of Milvus
    #[arg(long, hide_short_help = true, value_name = "PATH")]
    to_root_path: Option<String>,
    /// Let Milvus replay its old message queue; use this for an intact queue that the archive cannot rebuild
    #[arg(long, hide_short_help = true, conflicts_with = "QueueFlags")]
    keep_queue: bool,
    /// If several Milvus instances shared the etcd, restore the keys of every instance, even if its objects are not in
    /// the archive. Such an instance can load only what its own bucket still has. To restore only one instance, pass
    /// --milvus-root PATH
    #[arg(long, hide_short_help = true, conflicts_with = "milvus_root")]
    all_milvus: bool,
    /// Increase the revision by this number, so that no client has seen a higher revision [default: 1000000000 above
    /// the archive's newest revision; 0 for a snapshot without --for-milvus]
    #[arg(long, hide_short_help = true, value_name = "N")]
    bump_revision: Option<u64>,
}

/// Where the objects go.
#[derive(clap::Args)]
#[command(next_help_heading = "All of Milvus: objects")]
struct ObjectFlags {
    /// Restore no objects, because Milvus's bucket is intact; the bucket is checked if it is configured
    #[arg(long, conflicts_with = "objects_only")]
    metadata_only: bool,
    /// Restore only the objects, and no metadata
    #[arg(long, hide_short_help = true, conflicts_with_all = ["data_dir", "to", "for_milvus", "QueueFlags"])]
    objects_only: bool,
    /// New bucket of Milvus, or folder for local storage [default: the bucket in section milvus]
    #[arg(long, value_name = "ADDRESS")]
    to_bucket: Option<String>,
    /// Storage settings of the new bucket (YAML) [default: the settings in section milvus]
    #[arg(long, hide_short_help = true, value_name = "FILE", requires = "to_bucket")]
    to_bucket_config: Option<PathBuf>,
    /// Milvus's minio.rootPath in the new bucket [default: unchanged]
    #[arg(long, hide_short_help = true, value_name = "PATH", requires = "to_bucket")]
    to_bucket_root: Option<String>,
    /// Restore into a bucket in use: add missing objects, replace damaged objects, and keep all other objects
    #[arg(long)]
    into_existing: bool,
    /// Restore only this part of the objects, from 1/N to N/N; needs a fixed --at. After all parts, run the same
    /// command without --shard
    #[arg(long, hide_short_help = true, value_name = "I/N", conflicts_with = "metadata_only")]
    shard: Option<Shard>,
    /// Continue even if objects are missing or damaged, or keys are of an unknown kind
    #[arg(long, hide_short_help = true)]
    partial: bool,
}

/// Where the archived messages of Milvus's queue go.
#[derive(clap::Args)]
#[command(next_help_heading = "All of Milvus: message queue")]
struct QueueFlags {
    /// Message queue to rebuild with the writes that Milvus had not flushed: rocksmq:///PATH, kafka://HOST:PORT,
    /// pulsar://HOST:PORT[/TENANT/NAMESPACE], woodpecker or woodpecker:///PATH [default: milvus.queue]
    #[arg(long, value_name = "ADDRESS")]
    to_queue: Option<QueueConfig>,
    /// Replace the queue in --to-queue or milvus.queue, and keep its files; Milvus must be stopped [default: on if
    /// etcd is lost and its newest point in time is restored]
    #[arg(long, hide_short_help = true)]
    move_queue_aside: bool,
    /// Give up the archived writes that Milvus had not flushed, and prepare the keys for an empty queue
    #[arg(long, hide_short_help = true, conflicts_with_all = ["to_queue", "move_queue_aside"])]
    empty_queue: bool,
}

impl QueueFlags {
    fn names_configured(&self, config: &Config) -> bool {
        let configured = config.milvus.as_ref().and_then(|milvus| milvus.queue.as_ref());
        self.to_queue
            .as_ref()
            .zip(configured)
            .is_some_and(|(named, configured)| named.to_string() == configured.to_string())
    }

    fn target(&self, config: &Config) -> QueueTarget {
        let configured = config.milvus.as_ref().and_then(|milvus| milvus.queue.clone());
        match (self.to_queue.clone(), configured) {
            _ if self.empty_queue => QueueTarget::Empty,
            // an address has no credentials
            (_, Some(configured)) if self.names_configured(config) => QueueTarget::Named(configured),
            (Some(named), _) => QueueTarget::Named(named),
            (None, configured) => configured.map_or(QueueTarget::Unspecified, QueueTarget::Configured),
        }
    }
}

impl Restore {
    pub(super) async fn run(self) -> Exit {
        if let Some(selection) = self.selection.selection() {
            return self.restore_collections(selection).await;
        }

        let (archive, request, clearance) = self.open().await.or_refuse(self.output)?;
        let confirm = |_: &_| Ok(());
        let confirm: Option<whole::Confirm<'_>> = (!self.dry_run).then_some(&confirm);
        whole::run(&archive, request, clearance, confirm, std::future::ready(Ok(())), self.output).await
    }

    async fn restore_collections(&self, selection: Selection) -> Exit {
        let address = self.milvus.milvus_address.as_deref();
        let scratch = self.scratch.as_deref();
        let opened = self.settings.archive_for_milvus(&self.moment.identity, address, scratch);
        let (config, archive) = opened.or_refuse(self.output)?;

        let request = CollectionRequest {
            selection,
            at: self.moment.at(),
            timeline: self.moment.timeline(),
            new_name: self.milvus.new_name.clone(),
            replace: self.milvus.replace,
            partial: self.objects.partial,
            local_path: self.milvus.milvus_local_path.clone(),
            renderer: renderer(Operation::Restore, &self.settings),
        };
        collection::run(&config, &archive, request, self.dry_run, self.output).await
    }

    async fn open(&self) -> Result<(Archive, Request, Clearance)> {
        let (mut config, archive) = self.settings.archive_with(&self.moment.identity)?;
        let archive = archive.sharing_catalog();
        if !self.queue.names_configured(&config) {
            apply_queue_switch(&mut config, &archive, self.moment.timeline()).await;
        }
        self.refuse_open_decisions(&config, &archive).await?;
        let token = match &self.metadata.initial_cluster_token {
            Some(token) => token.clone(),
            None if self.metadata.data_dir.is_some() => new_token(&archive).await?,
            None => String::new(),
        };
        let request = self.request(&config, &token)?;

        let progress = Progress::new("restore", self.output);
        let clearance = check_target(&config, &archive, &request, self.dry_run, &progress.reporter()).await?;
        Ok((archive, request, clearance))
    }

    /// Names all targets that are missing, if these are several. Each has a message of its own.
    async fn refuse_open_decisions(&self, config: &Config, archive: &Archive) -> Result<()> {
        let Self { metadata, objects, queue, .. } = self;
        let has_target = metadata.data_dir.is_some() || !metadata.to.is_empty();
        if config.milvus.is_some() || objects.objects_only || objects.shard.is_some() || !metadata.to.is_empty() {
            return Ok(());
        }
        let Ok(reading) = archive.read_recent_catalog().await else { return Ok(()) };
        let line =
            self.moment.timeline().and_then(|id| reading.catalog.timeline(id)).unwrap_or(reading.catalog.current());

        let has_bucket = objects.to_bucket.is_some() || objects.metadata_only;
        let has_queue = queue.to_queue.is_some() || queue.empty_queue || metadata.keep_queue || metadata.verbatim;
        let needs_queue =
            line.rows.logs.last().is_some_and(|log| log.start.queue != QueueConfig::Woodpecker.type_name());
        let missing = [
            (!has_target).then_some("the metadata: pass --data-dir NEW, --to etcd-snapshot FILE or --objects-only"),
            (!has_bucket && line.source.objects).then_some("the objects: pass --to-bucket ADDRESS, or --metadata-only"),
            (!has_queue && needs_queue).then_some("the unflushed writes: pass --to-queue ADDRESS, or --empty-queue"),
        ];
        let missing: Vec<&str> = missing.into_iter().flatten().collect();
        if missing.len() < 2 {
            return Ok(());
        }
        Err(invalid("several targets are missing").advise(format!(
            "choose a target for\n    {}\n  Or, to restore everything to its original place, run `{recover}` with \
             the same --archive",
            missing.join("\n    "),
            recover = command_name!("recover")
        )))
    }

    /// Without a flag, only a restore in the place of the old Milvus may touch its queue.
    fn choose_queue_use(&self) -> OldQueueUse {
        let is_elsewhere = self.objects.to_bucket.is_some() || self.metadata.to_root_path.is_some();
        let has_other_queue = self.queue.to_queue.is_some() || self.queue.empty_queue;
        if self.metadata.keep_queue {
            OldQueueUse::Keep
        } else if self.queue.move_queue_aside {
            OldQueueUse::MoveAside
        } else if is_elsewhere || has_other_queue {
            OldQueueUse::Untouched
        } else {
            OldQueueUse::Automatic
        }
    }

    fn request(&self, config: &Config, token: &str) -> Result<Request> {
        let RestorePoint::At(at) = self.moment.at() else {
            return Err(invalid("--at before-drop needs the name of the dropped collection or database")
                .advise("pass --collection or --database"));
        };
        let flags = &self.metadata;
        let metadata = match (self.objects.objects_only, &flags.data_dir, &flags.to[..]) {
            (true, ..) => None,
            (false, Some(dir), _) => Some(MetadataTarget::Members(flags.cluster(dir, token)?)),
            (false, None, [form, file]) if form == "etcd-snapshot" => Some(MetadataTarget::Snapshot(file.into())),
            (false, None, [form, _]) => {
                return Err(invalid(format!("unknown format --to {form}")).advise("use --to etcd-snapshot FILE"));
            }
            (false, None, _) if self.objects.shard.is_some() => None,
            (false, None, _) => {
                return Err(invalid("no target for the metadata was given")
                    .advise("pass --data-dir NEW, --to etcd-snapshot FILE or --objects-only"));
            }
        };
        let to_snapshot = matches!(metadata, Some(MetadataTarget::Snapshot(_)));
        let which = match self.settings.milvus_root() {
            Some(root) => InstanceSelection::One(root.to_owned()),
            None if flags.all_milvus => InstanceSelection::All,
            None => InstanceSelection::Archived,
        };
        let one = matches!(which, InstanceSelection::One(_));
        let wants_changes = flags.for_milvus.is_some()
            || flags.to_root_path.is_some()
            || flags.keep_queue
            || one
            || self.queue.to_queue.is_some()
            || self.queue.move_queue_aside;
        let old_queue = OldQueue::of(config)?;
        let changes = (!flags.verbatim && (!to_snapshot || wants_changes)).then(|| Changes {
            to_root: flags.to_root_path.clone(),
            queue: self.queue.target(config),
            queue_use: self.choose_queue_use(),
            old_queue,
            which,
            release: flags.for_milvus.flatten(),
            ..Changes::default()
        });
        // etcd gives a restored cluster its old ID, so only the raised revision tells the backup that it was restored.
        let is_raised = !to_snapshot || changes.is_some();
        Ok(Request {
            point: self.moment.requested(at),
            objects: self.objects.choose(config, to_snapshot)?,
            shard: self.objects.shard,
            metadata,
            changes,
            bump_revision: flags.bump_revision.unwrap_or(if is_raised { BUMP_REVISION } else { 0 }),
            partial: self.objects.partial,
            scratch: self.scratch.clone().unwrap_or_else(|| config.temp_dir()),
            disable_auth: false,
            invocation: Invocation {
                borrows_server: self.objects.borrows_server(config),
                named_bucket: self.objects.to_bucket.as_deref().map(BucketUrl::parse).transpose()?,
                has_bucket_settings: self.objects.to_bucket_config.is_some() || self.objects.to_bucket_root.is_some(),
                only_repairs_objects: self.objects.only_repairs(),
                raises_above_archive: flags.bump_revision.is_none() && is_raised,
                ..whole::invocation(&self.settings, config, &self.moment.identity, Operation::Restore)
            },
        })
    }
}

/// Returns a cluster token that is unique within the archive. It stays the same until the archive starts the next
/// timeline, so that the members of one cluster can be restored one by one, and the new cluster cannot be confused with
/// the old one.
pub(super) async fn new_token(archive: &Archive) -> Result<String> {
    let catalog = archive.read_recent_catalog().await?.catalog;
    Ok(format!("eyrie-{}-{}", catalog.archive(), catalog.current().id.0.saturating_add(1)))
}

/// A cluster of one member, with the default name and peer URL.
pub(super) fn single_member(dir: &Path, token: &str) -> Result<ClusterTarget> {
    MetadataFlags::default().cluster(dir, token)
}

impl MetadataFlags {
    /// The members whose data directories are written.
    fn cluster(&self, dir: &Path, token: &str) -> Result<ClusterTarget> {
        let only = self.name.as_deref().unwrap_or("default");
        let list = self.initial_cluster.clone().unwrap_or_else(|| format!("{only}={}", ClusterTarget::PEER_URL));
        let listed = parse_cluster(&list).map_err(invalid_from)?;
        let all = self.name.is_none() && listed.len() > 1;
        if all && self.wal_dir.is_some() {
            return Err(invalid("--wal-dir applies to a single member").advise("select the member with --name"));
        }
        let names: Vec<String> = match (&self.name, listed.len()) {
            (Some(name), _) => vec![name.clone()],
            (None, _) => listed.keys().cloned().collect(),
        };
        let mut write = Vec::new();
        let mut cluster_ids = None;
        for name in names {
            if all && (name.contains('/') || name.starts_with('.') || name.is_empty()) {
                let cause = format!("{name:?} cannot be used as the name of the member's directory");
                return Err(invalid(cause).advise("choose another name in --initial-cluster"));
            }
            let urls = listed.get(&name).map(|urls| urls.join(",")).unwrap_or_default();
            let urls = self.initial_advertise_peer_urls.clone().filter(|_| !all).unwrap_or(urls);
            let bootstrap = Bootstrap::new(&name, &list, &urls, token).map_err(invalid_from)?;
            let data_dir = if all { dir.join(&name) } else { dir.to_owned() };
            let wal_dir = self.wal_dir.clone();
            write.push(MemberTarget { name, member: bootstrap.me, data_dir, wal_dir });
            cluster_ids = Some(bootstrap);
        }
        let cluster_ids = cluster_ids.ok_or_else(|| invalid("--initial-cluster has no members"))?;
        let folder = all.then(|| dir.to_owned());
        let format = self.data_dir_format.unwrap_or_default();
        Ok(ClusterTarget { cluster: cluster_ids.cluster, initial_members: cluster_ids.members, write, folder, format })
    }
}

fn no_target_bucket() -> Error {
    invalid("no target bucket was given").advise("pass --to-bucket ADDRESS")
}

impl ObjectFlags {
    fn borrows_server(&self, config: &Config) -> bool {
        self.to_bucket.is_some() && self.to_bucket_config.is_none() && config.milvus.is_none()
    }

    fn only_repairs(&self) -> bool {
        self.objects_only && self.into_existing && self.shard.is_none()
    }

    fn choose(&self, config: &Config, snapshot: bool) -> Result<ObjectMode> {
        // A plain snapshot is usually restored for inspection, so its objects are restored only on request.
        let uses_configured_bucket = !snapshot || self.metadata_only || self.into_existing;
        let has_target = self.to_bucket.is_some() || (config.milvus.is_some() && uses_configured_bucket);
        if !has_target {
            let skip = self.metadata_only || snapshot;
            return match (skip, self.objects_only) {
                (_, true) => Err(no_target_bucket()),
                (true, false) => Ok(ObjectMode::Skip),
                (false, false) => Ok(ObjectMode::Unspecified),
            };
        }
        let (to, url) = self.target(config)?;
        if url.overlaps(&config.archive.url) {
            let cause = format!("{url} and the archive {} overlap", config.archive.url);
            return Err(invalid(cause).advise("choose another bucket, prefix or folder"));
        }
        Ok(if self.metadata_only { ObjectMode::Check(to) } else { ObjectMode::Restore(to) })
    }

    fn target(&self, config: &Config) -> Result<(ObjectsTarget, BucketUrl)> {
        let source = config.milvus.as_ref().map(MilvusBucket::open).transpose()?;
        let from = source.as_ref().map(|source| source.objects_at.clone());
        let into_existing = self.into_existing;
        let Some(address) = &self.to_bucket else {
            let (Some(source), Some(section)) = (source, &config.milvus) else { return Err(no_target_bucket()) };
            let to = ObjectsTarget { bucket: source.bucket, at: Some(source.objects_at), from, into_existing };
            return Ok((to, section.bucket.url.clone()));
        };
        let bucket = target_bucket(address, self.to_bucket_config.as_deref(), config)?;
        let at = match (&bucket.url.absolute(), &self.to_bucket_root) {
            (BucketUrl::File(path), _) => Some(ObjectRoot::folder(&path.display().to_string())),
            (_, Some(root)) => Some(ObjectRoot::bucket(root)),
            (_, None) => None,
        };
        let url = bucket.url.clone();
        let bucket = Bucket::open(&bucket)?;
        Ok((ObjectsTarget { bucket, at, from, into_existing }, url))
    }
}
