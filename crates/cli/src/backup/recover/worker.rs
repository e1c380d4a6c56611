//! `recover-worker`: executes one task of `recover` or of `init --workers`, in a container like the agent's.

use eyrie_agent::recovery::{Worker, to_failure};
use eyrie_archive::Result;
use eyrie_deployment::limits::WORKER_START_LIMIT;
use eyrie_deployment::recover::task::{Member, Order, PROTOCOL, RECEIVED, Reply, StoreFormat};
use eyrie_disk::datadir::DataDirFormat;
use eyrie_object_storage::crypto::Identities;
use eyrie_restore::whole::{ClusterTarget, MemberTarget};
use eyrie_text::command_name;

use crate::backup::settings::{Settings, or_found};
use crate::backup::{DONE, invalid, invalid_from};
use crate::progress::{self, Progress};
use crate::utl::cluster::Bootstrap;

#[derive(clap::Args)]
pub(in crate::backup) struct RecoverWorker {
    #[command(flatten)]
    pub(in crate::backup) settings: Settings,
}

impl RecoverWorker {
    /// The exit code is 0 whenever there is a reply.
    pub(in crate::backup) async fn run(self) -> i32 {
        let result = async { self.open()?.execute(cluster_target).await }.await;
        progress::json(&Reply { eyrie_recover: result.map_err(|error| to_failure(&error)) });
        DONE
    }

    fn open(&self) -> Result<Worker> {
        let order = read_order()?;
        eprintln!("{RECEIVED}");

        let mut config = self.settings.config()?;
        let text = self.settings.config_file().and_then(|file| std::fs::read_to_string(file).ok()).unwrap_or_default();
        order.locations.check(&text).map_err(eyrie_agent::recovery::refuse)?;
        if let Some(section) = &mut config.milvus {
            section.address = section.address.take().or_else(|| order.address.clone());
        }
        let given = if order.keys.is_empty() { Identities::default() } else { Identities::parse(&order.keys)? };
        let identities = or_found(given, &config);
        Ok(Worker { config, identities, order, reporter: Progress::of_worker().reporter(), can_stop_milvus: true })
    }
}

/// Reads the order. A worker whose command was killed before it sent one must end by itself.
fn read_order() -> Result<Order> {
    let (sender, receiver) = std::sync::mpsc::sync_channel(1);
    std::thread::spawn(move || sender.send(std::io::stdin().lines().next()));
    let Ok(Some(Ok(line))) = receiver.recv_timeout(WORKER_START_LIMIT) else {
        return Err(invalid("the worker received no task").advise(concat!(
            "run `",
            command_name!("recover"),
            "` again"
        )));
    };

    // The parser's error could quote the key.
    serde_json::from_str::<Order>(&line).ok().filter(|order| order.protocol == PROTOCOL).ok_or_else(|| {
        invalid(format!("the agent's image has eyrie {}, which cannot read this task", env!("CARGO_PKG_VERSION")))
            .advise("use the same release of eyrie here and in the agent's image")
    })
}

fn cluster_target(member: &Member, cluster: &str, token: &str, format: StoreFormat) -> Result<ClusterTarget> {
    let bootstrap = Bootstrap::new(&member.name, cluster, &member.peer_urls, token).map_err(invalid_from)?;
    let target = MemberTarget {
        name: member.name.clone(),
        member: bootstrap.me,
        data_dir: (&member.data_dir).into(),
        wal_dir: None,
    };
    Ok(ClusterTarget {
        cluster: bootstrap.cluster,
        initial_members: bootstrap.members,
        write: vec![target],
        folder: None,
        format: if format == StoreFormat::Etcd { DataDirFormat::Etcd } else { DataDirFormat::Eyrie },
    })
}
