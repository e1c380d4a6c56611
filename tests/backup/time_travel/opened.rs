//! `open` on a recorded Milvus, used through Milvus's S3 client.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use eyrie_test_support::assert_says;
use eyrie_tests::binaries::source_dir;
use eyrie_tests::certificates::{Authority, Says};
use eyrie_tests::client::Client;
use eyrie_tests::files::files;
use eyrie_tests::recorded_milvus::read_live_files;
use eyrie_tests::{peers, recorded_milvus};

use super::world::{PATIENCE, SECRET, World, has_all, output};

const S3: &str = "http://127.0.0.1:9000";

fn recorded() -> Result<World> {
    let world = World::new("milvus: {bucket: {dir}/objects}")?;
    recorded_milvus::write(&world.store, &world.path("objects"))?;
    Ok(world)
}

/// With two objects that are verified in blocks. Returns the name of the one that is read as a single block.
fn recorded_with_large_objects() -> Result<(World, String)> {
    let world = recorded()?;
    let names: Vec<_> =
        read_live_files(&world.path("objects"))?.into_keys().filter(|name| name.starts_with("insert_log")).collect();
    for (name, len) in names.iter().zip([300_000_u32, 3_000_000]) {
        std::fs::write(world.path("objects").join(name), (0..len).map(|at| (at % 251) as u8).collect::<Vec<_>>())?;
    }
    Ok((world, names[0].clone()))
}

fn client(world: &World, mode: &str, url: &str) -> Result<Command> {
    let mut command = world.place.command(peers::s3_client()?);
    command.args([mode, url, "a-bucket", SECRET]);
    Ok(command)
}

fn ask(world: &World, mode: &str, url: &str) -> Result<String> {
    Ok(output(&mut client(world, mode, url)?, 0)?.0)
}

fn assert_same_lines(found: &str, expected: &str) {
    let different: Vec<_> = found.lines().zip(expected.lines()).filter(|(found, expected)| found != expected).collect();
    assert!(different.is_empty() && found.len() == expected.len(), "{different:#?}");
}

#[test]
fn heavy_calls_have_the_results_of_another_server_with_a_restore() -> Result<()> {
    let (mut world, _) = recorded_with_large_objects()?;
    let other = world.s3(&["a-bucket"])?;
    world.run(&format!("take --recipient {}", world.keygen()?))?;
    // The other server must have Milvus's objects alone, without the records of the restore.
    world.run("restore --identity key --data-dir restored-store --to-bucket ./restored")?;
    std::fs::remove_dir_all(world.path("restored/eyrie-restored"))?;
    world.run("eyrie mirror ./restored s3://a-bucket/files")?;
    let expected = ask(&world, "calls", &other.endpoint())?;
    has_all(&expected, &["412 PreconditionFailed", "404 NoSuchKey", "416 InvalidRange", "400 EntityTooSmall"])?;
    let before = (files(&world.path("archive"))?, files(&world.path("objects"))?);

    let mut opened = world.open("--identity key")?;
    assert_same_lines(&ask(&world, "calls", S3)?, &expected);
    let rejected = "put x 403 InvalidAccessKeyId\nput x 403 SignatureDoesNotMatch\nput x 403 SignatureDoesNotMatch\n\
                    put x 403 AccessDenied\nput x 403 SignatureDoesNotMatch\nput x 403 SignatureDoesNotMatch\n\
                    put x 400 BadDigest\nget x 404 NoSuchKey\n";
    assert_same_lines(&ask(&world, "rejected", S3)?, rejected);
    opened.stop()?;
    assert!(!std::fs::exists(opened.event("opened")?["directory"].as_str().context("a directory")?)?);

    let authority = Authority::new(&world.path("authority"))?;
    let pair = authority.issue("s3", Says::named("s3"))?;
    let mut opened =
        world.open(&format!("--identity key --cache-size 0 --cert-file {} --key-file {}", pair.cert(), pair.key()))?;
    let (found, _) = output(client(&world, "calls", "https://127.0.0.1:9000")?.arg(authority.certificate()), 0)?;
    assert_same_lines(&found, &expected);
    let mut trailers = world.place.command(peers::moto()?.join("bin/python"));
    output(trailers.arg(source_dir().join("python/s3_trailers.py")).arg(SECRET).arg(authority.certificate()), 0)?;
    opened.stop()?;
    assert!(before == (files(&world.path("archive"))?, files(&world.path("objects"))?));
    Ok(())
}

#[test]
fn a_wrong_secret_is_named_to_the_client_and_the_operator() -> Result<()> {
    let world = recorded()?;
    world.run("take")?;
    let mut opened = world.open("")?;

    let mut curl = world.place.command("curl");
    curl.args(["--silent", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:s3", "--user", "eyrie:wrong"]);
    curl.args(["-Hx-amz-content-sha256: UNSIGNED-PAYLOAD", &format!("{S3}/a-bucket/x")]);
    let said = output(&mut curl, 0)?.0;
    assert_says!(said, "s3_error_advises_key", "</Message></Error>");
    has_all(&said, &["SignatureDoesNotMatch"])?;
    opened.stop()?;
    assert_says!(opened.event("warned")?, "warning_advises_key");
    Ok(())
}

#[test]
fn an_opened_point_is_held_until_the_end() -> Result<()> {
    let world = recorded()?;
    world.run("take")?;
    let leases = || files(&world.path("archive/readers")).map_or(0, |leases| leases.len());

    let mut opened = world.open("")?;
    assert!(eyrie_tests::place::wait_until(Duration::from_secs(60), || leases() == 1));
    opened.stop()?;
    assert_eq!(leases(), 0);
    Ok(())
}

#[test]
fn heavy_kills_lose_no_write_and_the_promotion_continues() -> Result<()> {
    let mut world = recorded()?;
    let new = world.s3(&["a-bucket"])?;
    world.run("take")?;
    std::fs::write(world.path("slow.yaml"), "requests-per-sec: 20\nparallel: 2")?;
    let fast = "--keep past --promote s3://a-bucket";
    let slow = "--promote-config slow.yaml";
    for millis in (0..120).step_by(6) {
        let _killed = world.start(&format!("open {fast} {slow}"))?;
        std::thread::sleep(Duration::from_millis(millis));
    }
    let mut acknowledged = Vec::new();
    for round in 0..if std::env::var_os("EYRIE_LONG").is_some() { 100 } else { 6 } {
        let killed = world.open(&format!("{fast} {}", if round % 3 == 2 { "" } else { slow }))?;
        world.run(&format!("eyrie ctl put round/{round} written"))?;
        let mut writer = Client::start(client(&world, "write", S3)?)?;
        writer.wait_for("deleted", round % 5, PATIENCE)?;
        drop(killed);
        assert!(writer.end(PATIENCE).is_err());
        acknowledged.append(&mut writer.lines.lock().unwrap());
    }
    world.open(fast)?.event("promoted")?;
    std::fs::remove_dir_all(world.path("archive"))?;

    let mut opened = world.open("--keep past")?;
    let served = ask(&world, "dump", S3)?;
    for line in acknowledged {
        match line.strip_prefix("deleted ") {
            Some(key) => assert!(!served.contains(&format!("{key} ")), "{key} is back"),
            None => assert!(served.contains(&line), "lost: {line}"),
        }
    }
    for (name, content) in read_live_files(&world.path("objects"))? {
        assert!(served.contains(&format!("get files/{name} [{} ", content.len())), "lost: {name}");
    }
    has_all(&world.run("eyrie ctl get --prefix round/")?, &["round/0", "round/5"])?;
    ask(&world, "calls", S3)?;
    let served = ask(&world, "dump", S3)?;
    opened.stop()?;
    assert_eq!(opened.event("closed")?["promoted"], true);
    let without_folders: String = served.split_inclusive('\n').filter(|line| !line.contains("/ [0")).collect();
    assert_same_lines(&ask(&world, "dump", &new.endpoint())?, &without_folders);
    Ok(())
}

#[test]
fn heavy_a_damaged_object_is_not_served() -> Result<()> {
    let (world, large) = recorded_with_large_objects()?;
    let small = read_live_files(&world.path("objects"))?.pop_last().context("an object")?.0;
    world.run("take")?;
    for (name, mut content) in files(&world.path("archive/objects"))? {
        if name.ends_with(&large) || name.ends_with(&small) {
            let middle = content.len() / 2;
            content[middle] ^= 1;
            std::fs::write(world.path("archive/objects").join(&name), content)?;
        }
    }
    let mut opened = world.open("")?;
    let served = ask(&world, "dump", S3)?;
    let failed: Vec<_> =
        served.lines().filter_map(|line| line.strip_prefix("get files/")?.strip_suffix(" 503 SlowDown")).collect();
    assert_eq!(failed, [&large, &small], "{served}");
    let said = opened.event("warned")?.to_string();
    assert_says!(said, "object_is_not_served");
    has_all(&said, &[failed[0]])?;
    Ok(())
}

#[test]
fn settings_in_etcd_that_lead_to_the_source_are_removed() -> Result<()> {
    let world = recorded()?;
    for setting in ["minio/address", "kafka.brokerList", "proxy/maxFieldNum"] {
        world.store.etcdctl_ok(&["put", &format!("by-dev/config/{setting}"), "1"])?;
    }
    world.run("take")?;
    let _opened = world.open("")?;
    assert_eq!(
        world.run("eyrie ctl get --prefix by-dev/config/ --keys-only")?.trim(),
        "by-dev/config/proxy/maxFieldNum"
    );
    Ok(())
}

#[test]
fn what_could_lose_data_is_refused() -> Result<()> {
    let world = recorded()?;
    world.run(&format!("take --recipient {}", world.keygen()?))?;
    assert_says!(world.refusal("open")?, "no_private_key");
    assert_says!(world.refusal("open --identity key --keep data")?, "folder_is_not_empty");
    assert_says!(world.refusal("open --identity key --keep archive/past")?, "places_overlap");
    let mut opened = world.open("--identity key --keep past")?;
    world.refuses("open --identity key --listen-etcd 127.0.0.1:2379", "--listen-etcd")?;
    assert_says!(
        world.refusal("open --keep past --listen-etcd 127.0.0.1:0 --listen-s3 127.0.0.1:0")?,
        "folder_is_locked"
    );
    opened.stop()?;
    assert_says!(world.refusal("open --keep past")?, "no_private_key");
    assert_says!(world.refusal("open --identity key --keep past --at 1")?, "leave_out_at", "--at");
    let promote = |to: &str| format!("--identity key --keep past --promote {}", world.path(to).display());
    assert_says!(world.refusal(&format!("open {}", promote("objects")))?, "places_overlap");
    assert_says!(world.refusal(&format!("open {}", promote("data")))?, "folder_is_not_empty");
    world.open(&promote("new"))?.event("promoted")?;
    assert_says!(world.refusal(&format!("open {}", promote("other")))?, "promotion_is_running");

    let complete = files(&world.path("new"))?;
    std::fs::remove_dir_all(world.path("new/files/stats_log"))?;
    world.open(&promote("new"))?.event("promoted")?;
    assert!(files(&world.path("new"))? == complete, "lost copies are made again");
    std::fs::write(world.path("new/files/written-directly"), "1")?;
    assert_says!(world.refusal(&format!("open {}", promote("new")))?, "already_in_use");
    Ok(())
}

#[test]
fn a_directory_of_format_1_continues() -> Result<()> {
    let world = World::new("")?;
    let fixture = source_dir().join("released/opened-1.tar.zst");
    eyrie_tests::files::unpack(&fixture, &world.path(""))?;
    let _opened = world.open("--keep past")?;

    let get = |path: &str| -> Result<Vec<u8>> {
        let mut curl = world.place.command("curl");
        curl.args(["--silent", "--fail", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:s3"]);
        curl.args(["--user", &format!("eyrie:{SECRET}"), "-Hx-amz-content-sha256: UNSIGNED-PAYLOAD"]);
        Ok(curl.arg(format!("{S3}/a-bucket{path}")).output()?.stdout)
    };
    let listing = String::from_utf8(get("?list-type=2")?)?;
    let mut objects = String::new();
    for (key, _) in listing.split("<Key>").skip(1).filter_map(|rest| rest.split_once('<')) {
        let content = get(&format!("/{key}"))?;
        std::fs::write(world.path("content"), &content)?;
        let (hash, _) = output(Command::new("sha256sum").arg(world.path("content")), 0)?;
        objects += &format!("get {key} [{}  {}]\n", content.len(), &hash[..64]);
    }

    assert_same_lines(&objects, &std::fs::read_to_string(world.path("objects.txt"))?);
    assert_eq!(world.run("eyrie ctl get written --print-value-only")?, "while it was open\n");
    Ok(())
}
