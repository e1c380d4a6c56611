//! `--discovery-srv`: initial members from the DNS SRV records of a domain.
//!
//! ```text
//! _etcd-server-ssl._tcp.DOMAIN  ─▶ https://TARGET:PORT ┐
//! _etcd-server._tcp.DOMAIN      ─▶ http://TARGET:PORT  ┴▶ same result as --initial-cluster
//! ```
//! The system's own resolver cannot look up SRV records, so a library does, with the settings of `/etc/resolv.conf`.

use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs};

use hickory_resolver::config::{NameServerConfig, ResolverConfig, ResolverOpts};
use hickory_resolver::net::NetError;
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::rr::{Name, RData};
use hickory_resolver::{Resolver, system_conf};

use super::flag_values::Stop;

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
) -> Result<Vec<(String, String)>, Stop> {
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
        return Err(Stop::verify(format!(
            "error querying DNS SRV records for --discovery-srv {domain}: {}",
            failures.join("; ")
        )));
    }
    if !members.iter().any(|(member, _)| member == name) {
        let all: Vec<&str> = members.iter().map(|(_, url)| url.as_str()).collect();
        return Err(Stop::verify(format!(
            "the SRV records of {domain} list {}, but not this member: --initial-advertise-peer-urls={} must be one of them",
            all.join(", "),
            advertised.join(",")
        )));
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
    /// Parses a `resolv.conf`. As in the C library, an invalid search domain does not stop a lookup, and without a name
    /// server the one of this machine is used.
    fn parse(text: &[u8]) -> Self {
        let lines = text.split_inclusive(|byte| *byte == b'\n');
        let only_servers =
            lines.filter(|line| line.trim_ascii().starts_with(b"nameserver")).collect::<Vec<_>>().concat();
        let parsed = system_conf::parse_resolv_conf(text).or_else(|_| system_conf::parse_resolv_conf(only_servers));

        let (config, options) = parsed.unwrap_or_else(|_| {
            let local = NameServerConfig::udp_and_tcp(Ipv4Addr::LOCALHOST.into());
            (ResolverConfig::from_name_servers(vec![local]), ResolverOpts::default())
        });
        Self { config, options }
    }

    /// Returns the SRV records of a name: at least one. It blocks, and must be called outside of a runtime.
    fn look_up(&self, name: &str) -> Result<Vec<Target>, String> {
        let name = Name::from_str_relaxed(name).map_err(|error| format!("not a valid domain name: {error}"))?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| error.to_string())?;

        // One after the other: the library would take the fastest answer, and stop at a server that refuses.
        let mut failures = Vec::new();
        for server in self.config.name_servers() {
            match runtime.block_on(self.ask(server, &name)) {
                Ok(targets) if targets.is_empty() => return Err("no such record".into()),
                Ok(targets) => return Ok(targets),
                Err(error) => failures.push(format!("{}: {error}", server.ip)),
            }
        }
        Err(failures.join(", "))
    }

    async fn ask(&self, server: &NameServerConfig, name: &Name) -> Result<Vec<Target>, NetError> {
        let (domain, search, _) = self.config.clone().into_parts();
        let config = ResolverConfig::from_parts(domain, search, vec![server.clone()]);
        let mut resolver = Resolver::builder_with_config(config, TokioRuntimeProvider::default());
        *resolver.options_mut() = self.options.clone();

        let lookup = match resolver.build()?.srv_lookup(name.clone()).await {
            Err(error) if error.is_no_records_found() => return Ok(Vec::new()),
            result => result?,
        };
        let targets = lookup.answers().iter().filter_map(|record| match &record.data {
            RData::SRV(srv) => {
                Some(Target { host: srv.target.to_ascii().trim_end_matches('.').into(), port: srv.port })
            }
            _ => None,
        });
        Ok(targets.collect())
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
        start_name_server_with(lines, ResponseCode::NoError)
    }

    /// Like `start_name_server`, for a server that answers every query with this code, if it is an error.
    fn start_name_server_with(lines: &str, code: ResponseCode) -> ResolverSettings {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let port = socket.local_addr().unwrap().port();
        std::thread::spawn(move || {
            let mut buffer = [0; 512];
            while let Ok((len, client)) = socket.recv_from(&mut buffer) {
                let mut response = Message::from_vec(&buffer[..len]).unwrap().into_response();
                let name = response.queries[0].name().clone();
                if code != ResponseCode::NoError {
                    response.metadata.response_code = code;
                } else if name.to_ascii() == RECORD {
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
    fn the_next_server_is_asked_only_if_one_has_no_answer() {
        let first_then_second = |first: ResponseCode, second: ResponseCode| {
            let mut settings = start_name_server_with("", first);
            settings.config.add_name_server(start_name_server_with("", second).config.name_servers()[0].clone());
            settings.look_up(RECORD)
        };
        assert!(first_then_second(ResponseCode::Refused, ResponseCode::NoError).is_ok());
        assert!(first_then_second(ResponseCode::NoError, ResponseCode::NXDomain).is_ok());
        assert_eq!(first_then_second(ResponseCode::NXDomain, ResponseCode::NoError), Err("no such record".into()));
    }

    #[test]
    fn name_servers_are_those_of_the_system() {
        let servers = |text: &str| -> Vec<String> {
            ResolverSettings::parse(text.as_bytes())
                .config
                .name_servers()
                .iter()
                .map(|server| server.ip.to_string())
                .collect()
        };
        let text = "# comment\nsearch a..b\nnameserver 10.0.0.1\n nameserver fe80::1 \nnameserver nonsense\n";
        assert_eq!(servers(text), ["10.0.0.1", "fe80::1"]);
        assert_eq!(servers(""), ["127.0.0.1"]);
    }
}
