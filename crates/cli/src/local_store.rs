//! The settings of a store with one member, for `up` and `backup open`.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use eyrie_api::sites::Sites;
use eyrie_server::config::{Address, AutoCompaction, Url};
use eyrie_server::log::{Format, Level, LogConfig, Output};
use eyrie_server::{Config, log};

/// A member that listens for clients only. Nobody connects to its peer URL, but its ID depends on it.
pub(crate) fn config(name: &str, data_dir: PathBuf, clients: SocketAddr, peer_url: String, sites: Sites) -> Config {
    let client = Url { tls: false, address: Address::Tcp(clients.ip().to_string(), clients.port()) };
    let cors = if sites == Sites::Any { "*".into() } else { client.to_string() };
    Config {
        name: name.into(),
        data_dir,
        advertise_client_urls: vec![client.to_string()],
        initial_advertise_peer_urls: vec![peer_url.clone()],
        initial_cluster: vec![(name.into(), peer_url)],
        listen_client_urls: vec![client],
        listen_peer_urls: vec![],
        auto_compaction: AutoCompaction::Off,
        cors: vec![cors],
        sites,
        ..Config::default()
    }
}

/// Closes a member to other users and machines. A peer could read everything, so it has none.
pub(crate) fn for_own_user(config: Config) -> Config {
    Config { only_user: Some(rustix::process::geteuid().as_raw()), listen_peer_urls: Vec::new(), ..config }
}

/// Writes the store's log to a file, so that the terminal shows only what the user needs.
pub(crate) fn log_to(file: &Path) -> std::io::Result<()> {
    log::init(&LogConfig { level: Level::Info, format: Format::Json, outputs: vec![Output::File(file.into())] })
}
