//! Starts the console's threads, and serves HTTP.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use eyrie_api::listener::Listener;
use eyrie_backup::agent::{AgentHandle, Monitor, serve_http, state_file};
use eyrie_backup::config::Config;
use eyrie_backup::config::ConsoleSection;
use eyrie_backup::repository::Archive;
use eyrie_backup::{Error, ErrorKind, Result};
use eyrie_object_storage::bucket::SecretSource;
use eyrie_object_storage::crypto::Identities;
use tokio::sync::Semaphore;

use crate::access::Access;
use crate::actions::Actions;
use crate::archive::FollowedArchive;
use crate::cluster::{Cluster, Inspector};
use crate::commands::Commands;
use crate::limits::READS_MAX;
use crate::trends::Trends;
use crate::{api, assets};

/// What a console shows.
pub struct Setup {
    /// The backup's configuration.
    pub config: Config,
    /// Its file, for the commands that are shown.
    pub config_file: PathBuf,
    /// How those commands call this program.
    pub program: String,
    /// The agent in this process, if there is one.
    pub agent: Option<AgentHandle>,
    /// Follows the archive, and has the alarms.
    pub monitor: Monitor,
    /// Reads the state of the source's cluster.
    pub inspector: Inspector,
}

/// A console that runs until the process ends.
#[derive(Debug)]
pub struct Console {
    /// Its address.
    pub url: String,
    /// The file with the admin token, if that was generated.
    pub token_file: Option<PathBuf>,
}

/// What all requests share.
pub(crate) struct Shared {
    pub(crate) config: Config,
    pub(crate) access: Access,
    pub(crate) archive: FollowedArchive,
    pub(crate) cluster: Cluster,
    pub(crate) commands: Commands,
    pub(crate) actions: Actions,
    pub(crate) trends: Trends,
    pub(crate) agent: Option<AgentHandle>,
    pub(crate) monitor: Monitor,
    pub(crate) reads: Arc<Semaphore>,
}

impl Console {
    /// Listens, and starts the threads. Must not be called from an asynchronous task.
    ///
    /// # Errors
    /// The section `console` is invalid, or its address can't be used.
    pub fn start(setup: Setup) -> Result<Self> {
        let no_thread = |cause: std::io::Error| Error::new(ErrorKind::Internal, cause.to_string());
        let Setup { config, config_file, program, agent, monitor, inspector } = setup;
        let identity: Option<&SecretSource> = config.console.identity.as_ref();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(no_thread)?;
        let (access, token_file) = Access::new(&config)?;
        let listener = runtime.block_on(listen(&config.console))?;
        let url = listener.url();

        // `eyrie console` may run beside an agent, with the same state directory
        let folder = if agent.is_some() { "console" } else { "console-without-agent" };
        let state = state_file::path(&config, folder, &config.archive.url);
        let shared = Arc::new(Shared {
            actions: Actions::open(state.with_extension("actions.json")),
            trends: Trends::open(state.with_extension("trends.json")),
            access,
            archive: FollowedArchive::new(Archive::open(&config, &Identities::load(identity)?)?),
            cluster: Cluster::new(inspector),
            commands: Commands::new(&program, &config_file, &config),
            agent,
            monitor,
            reads: Arc::new(Semaphore::new(READS_MAX)),
            config,
        });
        let (handle, indexed) = (runtime.handle().clone(), shared.clone());
        let index = move || handle.block_on(indexed.archive.follow_history(&indexed.monitor.status));
        let all = async move {
            tokio::join!(
                serve(listener, &shared),
                shared.archive.follow_catalog(&shared.monitor, &shared.config),
                shared.cluster.follow(),
                shared.trends.follow(&shared)
            );
        };
        std::thread::Builder::new().name("console".into()).spawn(move || runtime.block_on(all)).map_err(no_thread)?;
        std::thread::Builder::new().name("console-history".into()).spawn(index).map_err(no_thread)?;
        Ok(Self { url, token_file })
    }
}

/// Takes a free port if the default one is in use, so that several agents can run on one host.
async fn listen(section: &ConsoleSection) -> Result<Listener> {
    let tls = section.cert_file.as_deref().zip(section.key_file.as_deref());
    let listener = match Listener::bind(section.address(), tls).await {
        Err(_) if section.listen.is_none() => Listener::bind(SocketAddr::new(section.address().ip(), 0), tls).await,
        bound => bound,
    };
    listener.map_err(|cause| {
        Error::new(ErrorKind::Config, cause).context("the console cannot start").advise("correct its address or files")
    })
}

async fn serve(listener: Listener, shared: &Arc<Shared>) {
    let router = api::router(shared.clone()).merge(assets::router());
    serve_http(listener, router.layer(axum::middleware::map_response(assets::secured))).await;
}
