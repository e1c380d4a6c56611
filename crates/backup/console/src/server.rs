//! Starts the console's threads, and serves HTTP.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use eyrie_agent::{AgentHandle, Monitor, serve_http};
use eyrie_api::listener::Listener;
use eyrie_archive::config::{Config, ConsoleSection};
use eyrie_archive::{Error, ErrorKind, Result, state_file, threads};
use futures::FutureExt;
use futures::future::join_all;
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
    /// The configuration's file, for the commands that are shown.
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
    /// The console's address.
    pub url: String,
    /// The file with the admin token, if that was generated.
    pub token_file: Option<PathBuf>,
}

/// What all requests share. If the private key is only the agent's, clients without a token get a copy that lacks it.
#[derive(Clone)]
pub(crate) struct Shared {
    pub(crate) config: Config,
    pub(crate) access: Arc<Access>,
    pub(crate) archive: Arc<FollowedArchive>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) commands: Arc<Commands>,
    pub(crate) actions: Arc<Actions>,
    pub(crate) trends: Arc<Trends>,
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
        let no_thread = |cause: std::io::Error| Error::new(ErrorKind::Internal, cause.to_string()).caused_by(cause);
        let Setup { config, config_file, program, agent, monitor, inspector } = setup;

        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(no_thread)?;
        let (access, token_file) = Access::new(&config)?;
        let listener = runtime.block_on(listen(&config.console))?;
        let url = listener.url();

        // `eyrie console` may run beside an agent, with the same state directory
        let folder = if agent.is_some() { "console" } else { "console-without-agent" };
        let state = state_file::path(&config, folder, &config.archive.url);
        let shared = Arc::new(Shared {
            actions: Actions::open(state.with_extension("actions.json")).into(),
            trends: Trends::open(state.with_extension("trends.json")).into(),
            access: access.into(),
            archive: FollowedArchive::open(&config)?.into(),
            cluster: Cluster::new(inspector).into(),
            commands: Commands::new(&program, &config_file, &config).into(),
            agent,
            monitor,
            reads: Arc::new(Semaphore::new(READS_MAX)),
            config,
        });
        let with_key = shared.add_agent_key().map(Arc::new);
        let router = api::router(shared.clone(), with_key.clone().unwrap_or(shared.clone()));
        let router = router.merge(assets::router()).layer(axum::middleware::map_response(assets::secured));
        let views: Vec<Arc<Shared>> = with_key.into_iter().chain([shared.clone()]).collect();

        let handle = runtime.handle().clone();
        let indexed = views.clone();
        let index = move || {
            handle.block_on(join_all(indexed.iter().map(|view| view.archive.follow_history(&view.monitor.status))))
        };
        let all = async move {
            tokio::join!(
                serve_http(listener, router).map(drop),
                join_all(views.iter().map(|view| view.archive.follow_catalog(&view.monitor, &view.config))),
                shared.cluster.follow(),
                shared.trends.follow(&shared)
            );
        };
        threads::configure("console").spawn(move || runtime.block_on(all)).map_err(no_thread)?;
        threads::configure("console-history").spawn(index).map_err(no_thread)?;
        Ok(Self { url, token_file })
    }
}

impl Shared {
    /// Adds the key of the agent's drills, if the console has no other. A drill reports a key that is unreadable.
    fn add_agent_key(&self) -> Option<Self> {
        let mut config = self.config.clone();
        config.console.identity =
            Some(config.agent.drill_identity.clone().filter(|_| config.console.identity.is_none())?);
        Some(Self { archive: FollowedArchive::open(&config).ok()?.into(), config, ..self.clone() })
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
        Error::new(ErrorKind::Config, cause.to_string())
            .context("the console cannot start")
            .advise("correct the console's listen address, certificate or key file")
            .caused_by(cause)
    })
}
