//! Certificates and host names that work with etcd.

use std::ffi::OsString;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use anyhow::{Result, ensure};
use eyrie_tests::binaries::Program;
use eyrie_tests::caller::retry;
use eyrie_tests::certificates::{Authority, Pair, Says};
use eyrie_tests::cluster::Cluster;
use eyrie_tests::place::wait_until;
use eyrie_tests::ports;
use eyrie_tests::store::{Setup, bounded};

const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn a_wildcard_above_one_label_serves_members_and_clients() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let authority = Authority::new(&dir.path().join("ca"))?;
    let pair = authority.issue("member", Says { names: "DNS:*.store", ..Says::named("member") })?;
    let ca = authority.certificate();
    let hosts = dir.path().join("hosts");
    std::fs::write(&hosts, "127.0.0.1 localhost m0.store m1.store deep.m0.store\n")?;

    let program = Program::under_test()?;
    let mut setups = Cluster::over_tls(Cluster::setups(&program, dir.path(), 2, &[])?);
    for setup in &mut setups {
        setup.peer_url = format!("https://{}.store:{}", setup.name, setup.peer_port);
    }
    let members = format!("m0={},m1={}", setups[0].peer_url, setups[1].peer_url);
    for setup in &mut setups {
        setup.initial_cluster = members.clone();
        setup.wrapper = with_hosts(&hosts);
        setup.flags.extend([
            format!("--peer-cert-file={}", pair.cert()),
            format!("--peer-key-file={}", pair.key()),
            format!("--peer-trusted-ca-file={}", ca.display()),
            "--peer-cert-allowed-hostname=any.store".to_owned(),
        ]);
    }
    let (first, url) = setups[0].clone().tls_listener(&pair, &ca, &["--client-cert-allowed-hostname=*.store"])?;
    let _cluster = Cluster::of(&program, &[first, setups[1].clone()])?;

    for ctl in [Program::upstream()?, program] {
        let words = [with_hosts(&hosts), ctl.ctl].concat();
        for (host, is_valid) in [("m0.store", true), ("deep.m0.store", false)] {
            expect_put(&words, &url.replace("127.0.0.1", host), &ca, &pair, is_valid)?;
        }
    }
    Ok(())
}

#[test]
fn a_wildcard_serves_a_leader_whose_host_a_returning_member_does_not_know() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let authority = Authority::new(&dir.path().join("ca"))?;
    let hosts = dir.path().join("hosts");
    std::fs::write(&hosts, "127.0.0.1 localhost m0.store m1.store m2.store added.later\n")?;
    let secure = |setup: Setup, domain: &str| -> Result<Setup> {
        let names = format!("DNS:*.{domain}");
        let pair = authority.issue(&setup.name, Says { names: &names, ..Says::named("member") })?;
        let mut setup = Cluster::over_tls(vec![setup]).remove(0);
        setup.peer_url = format!("https://{}.{domain}:{}", setup.name, setup.peer_port);
        setup.wrapper = with_hosts(&hosts);
        let ca = format!("--peer-trusted-ca-file={}", authority.certificate().display());
        Ok(setup.flags(&["--peer-cert-file", pair.cert(), "--peer-key-file", pair.key(), &ca]))
    };
    let listed = |setup: &Setup| format!("{}={}", setup.name, setup.peer_url);

    let program = Program::under_test()?;
    let setups = Cluster::setups(&program, dir.path(), 3, &["--strict-reconfig-check=false"])?;
    let mut setups = setups.into_iter().map(|setup| secure(setup, "store")).collect::<Result<Vec<_>>>()?;
    let members = setups.iter().map(listed).collect::<Vec<_>>().join(",");
    setups.iter_mut().for_each(|setup| setup.initial_cluster = members.clone());
    let mut cluster = Cluster::of(&program, &setups)?;
    cluster.members[2].stop()?;

    let mut added = secure(cluster.newcomer(dir.path(), "added", &[])?, "later")?;
    added.initial_cluster = format!("{members},{}", listed(&added));
    cluster.etcdctl_ok(0, &["member", "add", "added", "--peer-urls", &added.peer_url])?;
    // The new member may ask either of the others for the membership. Until it runs, they have no quorum.
    let applied = |at: usize| anyhow::Ok(cluster.members[at].caller()?.status()?.raft_applied_index);
    let wanted = applied(0)?;
    ensure!(wait_until(TIMEOUT, || applied(1).is_ok_and(|index| index >= wanted)), "{}", cluster.logs());
    cluster.members.push(added.start()?);
    cluster.move_leader_to(3)?;

    cluster.members[2].restart()?;
    cluster.etcdctl_ok(2, &["put", "key", "value"])?;
    Ok(())
}

#[test]
fn certificates_that_are_marked_as_a_ca_are_verified_as_by_etcd() -> Result<()> {
    let dir = tempfile::tempdir()?;
    // Both authorities have the same name, so only the signature tells them apart.
    let authority = Authority::new(&dir.path().join("ca"))?;
    let other = Authority::new(&dir.path().join("other/ca"))?;
    let ca = authority.certificate();
    let good = authority.issue_ca("good", Says::named("good"))?;
    let expired = Says { valid: Some(("20200101000000Z", "20200201000000Z")), ..Says::named("expired") };
    let clients = [
        (good.clone(), true),
        (other.issue_ca("foreign", Says::named("foreign"))?, false),
        (authority.issue_ca("expired", expired)?, false),
        (authority.issue_ca("server", Says { usage: "serverAuth", ..Says::named("server") })?, false),
    ];

    for program in [Program::upstream()?, Program::under_test()?] {
        let data = tempfile::tempdir()?;
        let (setup, url) = Setup::new(&program, data.path())?.tls_listener(&good, &ca, &[])?;
        let _store = setup.start()?;

        // At once, since a refused client tries until its timeout.
        let ctl = &program.ctl;
        let url = &url;
        let ca = &ca;
        std::thread::scope(|scope| {
            let calls = clients
                .each_ref()
                .map(|(pair, is_admitted)| scope.spawn(move || expect_put(ctl, url, ca, pair, *is_admitted)));
            expect_put(ctl, url, &other.certificate(), &good, false)?;
            calls.into_iter().try_for_each(|call| call.join().expect("no panic"))
        })?;
    }
    Ok(())
}

#[test]
fn a_certificate_in_the_ca_file_is_trusted_without_its_issuer() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let authority = Authority::new(&dir.path().join("ca"))?;
    let listed = authority.issue("listed", Says::named("listed"))?;
    let unlisted = authority.issue("unlisted", Says::named("unlisted"))?;

    for program in [Program::upstream()?, Program::under_test()?] {
        let data = tempfile::tempdir()?;
        let (setup, url) = Setup::new(&program, data.path())?.tls_listener(&listed, &listed.cert, &[])?;
        let _store = setup.start()?;

        expect_put(&program.ctl, &url, &listed.cert, &listed, true)?;
        expect_put(&program.ctl, &url, &listed.cert, &unlisted, false)?;
    }
    Ok(())
}

#[test]
fn the_host_whitelist_does_not_apply_to_tls() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let authority = Authority::new(&dir.path().join("ca"))?;
    let pair = authority.issue("server", Says::named("server"))?;

    for program in [Program::upstream()?, Program::under_test()?] {
        let data = tempfile::tempdir()?;
        let url = format!("https://127.0.0.1:{}", ports::free()?);
        let flags = ["--listen-client-urls", &url, "--cert-file", pair.cert(), "--key-file", pair.key()];
        let store = Setup::new(&program, data.path())?.flags(&flags).flags(&["--host-whitelist=other"]).spawn()?;

        let mut curl = Command::new("curl");
        curl.args(["-sfk", "-m", "10", &format!("{url}/version")]);
        let is_served = wait_until(TIMEOUT, || run(&mut curl).is_ok_and(|output| output.status.success()));
        ensure!(is_served, "{}: {}", program.name, store.log_tail(3));
    }
    Ok(())
}

#[test]
fn a_url_as_authority_is_served() -> Result<()> {
    const DATA: u8 = 0;
    const HEADERS: u8 = 1;
    const RESET: u8 = 3;
    const SETTINGS: u8 = 4;
    let frame = |kind: u8, flags: u8, stream: u8, payload: &[u8]| {
        [&[0, 0, payload.len() as u8, kind, flags, 0, 0, 0, stream], payload].concat()
    };
    // As Go's client 3.4 sends it: `http://localhost:2379` in Huffman code, and later its index in the table.
    let authorities: [&[u8]; 2] = [b"\x41\x8f\x9d\x29\xae\xe3\x0c\x50\x72\x0e\x89\xce\x84\xdc\x13\x2e\xbf", b"\xbe"];
    let others = b"\x83\x86\x04\x20/etcdserverpb.Maintenance/Status\x0f\x10\x10application/grpc";

    for program in [Program::upstream()?, Program::under_test()?] {
        let dir = tempfile::tempdir()?;
        let store = Setup::new(&program, dir.path())?.start()?;
        let mut socket = TcpStream::connect(store.endpoint())?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        socket.write_all(&[&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &frame(SETTINGS, 0, 0, &[])].concat())?;

        for (stream, authority) in [1, 3].into_iter().zip(authorities) {
            socket.write_all(&frame(HEADERS, 4, stream, &[authority, others].concat()))?;
            socket.write_all(&frame(DATA, 1, stream, &[0; 5]))?;
            loop {
                let mut head = [0; 9];
                socket.read_exact(&mut head)?;
                socket.read_exact(&mut vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize])?;
                ensure!((head[3], head[8]) != (RESET, stream), "{} resets stream {stream}", program.name);
                if (head[3], head[8]) == (DATA, stream) {
                    break;
                }
            }
        }
    }
    Ok(())
}

/// The start of a command that sees this file as `/etc/hosts`.
fn with_hosts(file: &Path) -> Vec<OsString> {
    let words = ["unshare", "-rm", "sh", "-c", r#"mount --bind "$0" /etc/hosts && exec "$@""#];
    words.into_iter().map(OsString::from).chain([file.into()]).collect()
}

fn expect_put(ctl: &[OsString], url: &str, ca: &Path, pair: &Pair, is_admitted: bool) -> Result<()> {
    let mut command = Command::new(&ctl[0]);
    command.args(&ctl[1..]).args(["--endpoints", url, "--cert", pair.cert(), "--key", pair.key(), "--cacert"]).arg(ca);
    command.args(["put", "key", "value"]);

    // An admitted client can still time out, or meet an election.
    retry(if is_admitted { TIMEOUT } else { Duration::ZERO }, || {
        let output = run(&mut command)?;
        ensure!(output.status.success() == is_admitted, "{command:?}: {output:?}");
        Ok(())
    })
}

fn run(command: &mut Command) -> Result<Output> {
    bounded(command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()), TIMEOUT)
}
