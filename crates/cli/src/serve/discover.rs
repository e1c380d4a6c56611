//! `--discovery-srv`: initial members from the DNS SRV records of a domain.
//!
//! ```text
//! _etcd-server-ssl._tcp.DOMAIN  ─▶ https://TARGET:PORT ┐
//! _etcd-server._tcp.DOMAIN      ─▶ http://TARGET:PORT  ┴▶ same result as --initial-cluster
//! ```
//! The system's own resolver cannot look up SRV records, so a library does, with the settings of `/etc/resolv.conf`.

use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs};

use hickory_resolver::config::{NameServerConfig, ResolverConfig, ResolverOpts};
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::rr::{Name, RData};
use hickory_resolver::{Resolver, system_conf};

/// An SRV record.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Target {
    host: String,
    port: u16,
}

/// Returns the members in the SRV records of `domain`; `service` is `--discovery-srv-name`. The member whose URL has
/// the same address as one of `advertised` is called `name`; the others are numbered.
///
/// # Errors
/// Why no members were found, with the names of the records.
pub(super) fn members(
    domain: &str,
    service: &str,
    name: &str,
    advertised: &[String],
) -> Result<Vec<(String, String)>, String> {
    let settings = ResolverSettings::parse(&std::fs::read("/etc/resolv.conf").unwrap_or_default());
    let mut members = Vec::new();
    let mut failures = Vec::new();
    let suffix = if service.is_empty() { String::new() } else { format!("-{service}") };
    for (scheme, kind) in [("https", "etcd-server-ssl"), ("http", "etcd-server")] {
        let record = format!("_{kind}{suffix}._tcp.{domain}");
        match settings.look_up(&record) {
            Ok(targets) => {
                for target in targets {
                    let url = format!("{scheme}://{}:{}", target.host, target.port);
                    let own = advertised.iter().any(|advertised| *advertised == url || same_place(advertised, &url));
                    // The member id is computed from the advertised URL, so the original text is used.
                    let typed = advertised.iter().find(|advertised| same_place(advertised, &url));
                    let member = if own { name.to_owned() } else { members.len().to_string() };
                    members.push((member, typed.filter(|_| own).cloned().unwrap_or(url)));
                }
            }
            Err(why) => failures.push(format!("{record}: {why}")),
        }
    }

    if members.is_empty() {
        return Err(format!("error querying DNS SRV records for --discovery-srv {domain}: {}", failures.join("; ")));
    }
    if !members.iter().any(|(member, _)| member == name) {
        let all: Vec<&str> = members.iter().map(|(_, url)| url.as_str()).collect();
        return Err(format!(
            "the SRV records of {domain} list {}, but not this member: --initial-advertise-peer-urls={} must be one of them",
            all.join(", "),
            advertised.join(",")
        ));
    }
    Ok(members)
}

/// Whether both URLs have the same scheme and resolve to the same address.
fn same_place(one: &str, other: &str) -> bool {
    let resolve = |url: &str| -> Option<(String, Vec<SocketAddr>)> {
        let (scheme, place) = url.split_once("://")?;
        let mut found: Vec<_> = place.to_socket_addrs().ok()?.collect();
        found.sort();
        Some((scheme.to_owned(), found))
    };
    match (resolve(one), resolve(other)) {
        (Some((a, one)), Some((b, other))) => a == b && one.iter().any(|address| other.contains(address)),
        _ => false,
    }
}

/// Name servers, search domains and timeouts.
struct ResolverSettings {
    config: ResolverConfig,
    options: ResolverOpts,
}

impl ResolverSettings {
    /// Parses a `resolv.conf`. Without a name server in it, the one of this machine is used, as in the C library.
    fn parse(text: &[u8]) -> Self {
        let (config, options) = system_conf::parse_resolv_conf(text).unwrap_or_else(|_| {
            let local = NameServerConfig::udp_and_tcp(Ipv4Addr::LOCALHOST.into());
            (ResolverConfig::from_name_servers(vec![local]), ResolverOpts::default())
        });
        Self { config, options }
    }

    /// Returns the SRV records of a name: at least one. It blocks, and must be called outside of a runtime.
    fn look_up(&self, name: &str) -> Result<Vec<Target>, String> {
        let name = Name::from_str_relaxed(name).map_err(|error| format!("not a valid domain name: {error}"))?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let response = runtime.map_err(|error| error.to_string())?.block_on(async {
            let mut resolver = Resolver::builder_with_config(self.config.clone(), TokioRuntimeProvider::default());
            *resolver.options_mut() = self.options.clone();
            resolver.build()?.srv_lookup(name).await
        });

        let records = match &response {
            Ok(lookup) => lookup.answers(),
            Err(error) if error.is_no_records_found() => &[],
            Err(error) => return Err(format!("{error} (name servers: {})", self.name_servers())),
        };
        let targets = records.iter().filter_map(|record| match &record.data {
            RData::SRV(srv) => {
                Some(Target { host: srv.target.to_ascii().trim_end_matches('.').into(), port: srv.port })
            }
            _ => None,
        });
        let targets: Vec<Target> = targets.collect();
        if targets.is_empty() { Err("no such record".into()) } else { Ok(targets) }
    }

    fn name_servers(&self) -> String {
        self.config.name_servers().iter().map(|server| server.ip.to_string()).collect::<Vec<_>>().join(", ")
    }
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;

    use hickory_resolver::proto::op::{Message, ResponseCode};
    use hickory_resolver::proto::rr::Record;
    use hickory_resolver::proto::rr::rdata::SRV;

    use super::*;

    const RECORD: &str = "_etcd-server._tcp.my_zone.example.test.";

    /// Starts a name server that knows [`RECORD`], and returns settings with it and with these lines of `resolv.conf`.
    fn start_name_server(lines: &str) -> ResolverSettings {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let port = socket.local_addr().unwrap().port();
        std::thread::spawn(move || {
            let mut buffer = [0; 512];
            while let Ok((len, client)) = socket.recv_from(&mut buffer) {
                let mut response = Message::from_vec(&buffer[..len]).unwrap().into_response();
                let name = response.queries[0].name().clone();
                if name.to_ascii() == RECORD {
                    let srv = SRV::new(0, 0, 2380, Name::from_ascii("a.example.test.").unwrap());
                    response.add_answer(Record::from_rdata(name, 60, RData::SRV(srv)));
                } else {
                    response.metadata.response_code = ResponseCode::NXDomain;
                }
                socket.send_to(&response.to_vec().unwrap(), client).unwrap();
            }
        });

        let ResolverSettings { config, options } =
            ResolverSettings::parse(format!("nameserver 127.0.0.1\n{lines}").as_bytes());
        let (domain, search, mut servers) = config.into_parts();
        servers[0].connections.iter_mut().for_each(|connection| connection.port = port);
        ResolverSettings { config: ResolverConfig::from_parts(domain, search, servers), options }
    }

    #[test]
    fn records_are_found_by_full_name_and_in_search_domains() {
        let expected = Ok(vec![Target { host: "a.example.test".into(), port: 2380 }]);
        assert_eq!(start_name_server("").look_up(RECORD.trim_end_matches('.')), expected);
        assert_eq!(
            start_name_server("search other.test example.test\n").look_up("_etcd-server._tcp.my_zone"),
            expected
        );
    }

    #[test]
    fn unknown_and_invalid_names_are_errors() {
        let settings = start_name_server("");
        assert_eq!(settings.look_up("_etcd-server._tcp.other.test"), Err("no such record".into()));
        assert!(settings.look_up("a..b").unwrap_err().starts_with("not a valid domain name"));
    }

    #[test]
    fn name_servers_are_those_of_the_system() {
        let text = b"# comment\nsearch x\nnameserver 10.0.0.1\n nameserver fe80::1 \nnameserver nonsense\n";
        assert_eq!(ResolverSettings::parse(text).name_servers(), "10.0.0.1, fe80::1");
        assert_eq!(ResolverSettings::parse(b"").name_servers(), "127.0.0.1");
    }
}
