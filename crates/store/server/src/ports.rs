//! Binds all addresses of a member.

use crate::config::{Address, Config, Url};
use crate::errors::Fatal;
use crate::socket::{Listener, bind};

/// The listeners of a member.
pub(crate) struct Ports {
    pub(crate) clients: Vec<Port>,
    pub(crate) pages_only: Vec<Port>,
    pub(crate) metrics_only: Vec<Port>,
    /// In the order of their URLs.
    pub(crate) peers: Vec<Listener>,
}

/// A listener for clients. An address that is listed with `http` and `https` serves both, as in etcd.
pub(crate) struct Port {
    pub(crate) listener: Listener,
    pub(crate) has_tls: bool,
    pub(crate) has_plain: bool,
}

impl Ports {
    /// # Errors
    /// An address is in use, or not one of this machine.
    pub(crate) fn bind(config: &Config) -> Result<Self, Fatal> {
        Ok(Self {
            clients: bind_for_clients(&config.listen_client_urls)?,
            pages_only: bind_for_clients(&config.listen_client_http_urls)?,
            peers: config.listen_peer_urls.iter().map(bind).collect::<Result<_, _>>()?,
            metrics_only: bind_for_clients(&config.listen_metrics_urls)?,
        })
    }
}

fn bind_for_clients(urls: &[Url]) -> Result<Vec<Port>, Fatal> {
    let mut ports: Vec<(&Address, Port)> = Vec::new();
    for url in urls {
        let is_shareable = matches!(url.address, Address::Tcp(_, 1..));
        match ports.iter_mut().find(|(address, _)| is_shareable && **address == url.address) {
            Some((_, port)) => (port.has_tls, port.has_plain) = (port.has_tls || url.tls, port.has_plain || !url.tls),
            None => ports.push((&url.address, Port { listener: bind(url)?, has_tls: url.tls, has_plain: !url.tls })),
        }
    }
    Ok(ports.into_iter().map(|(_, port)| port).collect())
}
