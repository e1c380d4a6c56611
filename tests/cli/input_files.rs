//! Files that people give to the program, saved again the way editors, Windows, chats and browsers save them: each is read
//! like the clean file, or rejected with the cause.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_tests::binaries::Program;
use eyrie_tests::certificates::{Authority, Says};
use eyrie_tests::ports;
use eyrie_tests::store::{Setup, bounded};
use eyrie_tests::verdict::Verdict;

const LIMIT: Duration = Duration::from_secs(60);

#[test]
fn the_backups_configuration() -> Verdict {
    let work = Work::new()?;
    let clean = format!(
        "# the archive\nsource:\n  endpoints: [\"127.0.0.1:1\"]\narchive:\n  url: file://{}/gone-0012\n",
        work.path("").display()
    );
    let run = |file: &Path| work.eyrie(&["backup", "list", "--config", text(file)]);
    Ok(work.check_variants("eyrie.yaml", &clean, "gone-0012", &settings(&clean), run)?)
}

#[test]
fn the_configuration_of_milvus_backup() -> Verdict {
    let work = Work::new()?;
    let clean = "# old\nmilvus:\n  address: 127.0.0.1\n  port: \"19531\"\nminio:\n  accessKeyID: 00123\n  bucketName: 2024.10\n";
    let run = |file: &Path| work.eyrie(&["milvus-backup", "config", "show", "--config", text(file)]);
    Ok(work.check_variants("backup.yaml", clean, "00123", &settings(clean), run)?)
}

#[test]
fn the_configuration_of_a_member() -> Verdict {
    let work = Work::new()?;
    // A file stands where the data directory should be, so each start ends with its name.
    let taken = work.path("0012-taken");
    std::fs::write(&taken, "x")?;
    let client = ports::free()?;
    let peer = ports::free()?;
    let clean = format!(
        "# a member\nname: 0012\ndata-dir: {}\nlisten-client-urls: http://127.0.0.1:{client}\n\
         advertise-client-urls: http://127.0.0.1:{client}\nlisten-peer-urls: http://127.0.0.1:{peer}\n\
         initial-advertise-peer-urls: http://127.0.0.1:{peer}\ninitial-cluster: 0012=http://127.0.0.1:{peer}\n\
         client-transport-security:\n  auto-tls: false\n",
        taken.display()
    );
    let run = |file: &Path| {
        let (success, told) = work.eyrie(&["serve", "--config-file", text(file)])?;
        // Log lines begin with the time.
        let last = told.lines().last().unwrap_or_default();
        Ok((success, last.split_once("\"msg\"").map_or(last, |(_, told)| told).to_owned()))
    };
    Ok(work.check_variants("etcd.yaml", &clean, "0012-taken", &settings(&clean), run)?)
}

#[test]
fn a_schema_for_salvage() -> Verdict {
    let work = Work::new()?;
    let clean =
        "# of birds\ncollection: 5\nfields:\n  - id: 100\n    name: \"id\"\n    type: Int64\n    primary_key: true\n";
    let bucket = format!("file://{}", work.path("empty-bucket").display());
    std::fs::create_dir(work.path("empty-bucket"))?;
    let run = |file: &Path| {
        let schema = ["--collection", "5", "--to", "birds", "--dry-run", "--schema", text(file)];
        work.eyrie(&[&["milvus-backup", "salvage", "restore", "--bucket", &bucket][..], &schema].concat())
    };
    // Data may have any character within its texts, so nothing is said of the spaces there.
    let variants: Vec<_> = settings(clean).into_iter().filter(|(name, ..)| !name.starts_with("no-break")).collect();
    Ok(work.check_variants("schema.yaml", clean, "collection 5", &variants, run)?)
}

#[test]
fn a_list_of_recipients() -> Verdict {
    let work = Work::new()?;
    let clean = "# who may open it\nage1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p\n";
    let run = |file: &Path| {
        let set = format!("eyrie.recipients=file:{}", text(file));
        work.eyrie(&["milvus-backup", "config", "show", "--set", &set])
    };
    let (same, refused) = encodings(clean);
    let more = [("a code fence", format!("```\n{clean}```\n").into_bytes(), "not a valid public key")];
    Ok(work.check_variants(
        "recipients.txt",
        clean,
        "recipients.txt",
        &variants(same, refused.into_iter().chain(more)),
        run,
    )?)
}

#[test]
fn an_access_key_in_a_file() -> Result<()> {
    let work = Work::new()?;
    let (address, keys) = store_that_denies()?;
    std::fs::write(work.path("secret"), "a-secret")?;
    let run = |file: &Path| {
        let config = format!(
            "source: {{endpoints: [a]}}\narchive:\n  url: s3://b\n  endpoint: http://{address}\n  access-key: !file {}\n  \
             secret-key: !file {}\n  retry: {{attempts: 1}}\n",
            text(file),
            work.path("secret").display()
        );
        std::fs::write(work.path("eyrie.yaml"), config)?;
        let (success, told) = work.eyrie(&["backup", "list", "--config", text(&work.path("eyrie.yaml"))])?;
        Ok((success, keys.try_iter().last().unwrap_or(told)))
    };
    let clean = "0012CANARY";
    let (same, refused) = encodings(clean);
    let more = [
        ("a no-break space", format!("{clean}\u{a0}\n").into_bytes(), "no-break space"),
        ("a zero-width space", format!("{clean}\u{200b}").into_bytes(), "zero-width"),
        ("typographic quotes", format!("“{clean}”").into_bytes(), "typographic quotes"),
        ("a code fence", format!("```\n{clean}\n```").into_bytes(), "code fence"),
    ];
    let variants = variants(same, refused.into_iter().chain(more));
    work.check_variants("access-key", clean, clean, &variants, run)?;
    for (name, bytes, wanted) in &variants {
        if wanted.is_some() {
            std::fs::write(work.path("access-key"), bytes)?;
            let (_, told) = run(&work.path("access-key"))?;
            ensure!(!told.contains("CANARY"), "{name}: the secret is told: {told}");
        }
    }
    Ok(())
}

#[test]
fn certificates_and_keys() -> Result<()> {
    let work = Work::new()?;
    let authority = Authority::new(&work.path("ours"))?;
    let other = Authority::new(&work.path("other"))?;
    let server = authority.issue("server", Says::named("s"))?;
    let client = authority.issue("client", Says::named("c"))?;
    // The authority that matters stands first: a mark before it, or a missing line end after it, must not hide it.
    let own = std::fs::read_to_string(authority.certificate())?;
    let bundle = format!("{own}{}", std::fs::read_to_string(other.certificate())?);
    let reversed = format!("{}{own}", std::fs::read_to_string(other.certificate())?);
    let revoked = work.path("revoked.pem");
    authority.revocation_list(&revoked)?;

    // All files of a member, saved in each way.
    for (number, (name, save)) in ways().into_iter().enumerate() {
        let dir = work.path(&format!("member-{number}"));
        std::fs::create_dir(&dir)?;
        let saved = |from: &Path, to: &str| -> Result<PathBuf> {
            std::fs::write(dir.join(to), save(&std::fs::read_to_string(from)?))?;
            Ok(dir.join(to))
        };
        let pair = eyrie_tests::certificates::Pair {
            cert: saved(&server.cert, "cert.pem")?,
            key: saved(&server.key, "key.pem")?,
        };
        std::fs::write(dir.join("ca.pem"), save(&bundle))?;
        let crl = saved(&revoked, "crl.pem")?;
        let setup = Setup::new(&Program::under_test()?, &dir)?;
        let (setup, secure) = setup.tls_listener(&pair, &dir.join("ca.pem"), &["--client-crl-file", text(&crl)])?;
        let member = setup.start().with_context(|| format!("a member whose files have {name}"))?;
        let cert = saved(&client.cert, "client.pem")?;
        let key = saved(&client.key, "client.key")?;
        let identity = ["--cert", text(&cert), "--key", text(&key), "--endpoints", &secure, "endpoint", "health"];
        let joined = bundle.replace("-----\n-----", "----------");
        for (order, ca) in [("first", &bundle), ("last", &reversed), ("first, joined", &joined)] {
            std::fs::write(dir.join("client-ca.pem"), save(ca))?;
            let authority = dir.join("client-ca.pem");
            let call = [&["ctl", "--cacert", text(&authority)][..], &identity].concat();
            let (success, told) = work.eyrie(&call)?;
            ensure!(success && told.contains("is healthy"), "{name}, the authority {order}: {told}");
        }
        drop(member);
    }

    for (name, bytes, why) in [
        ("a web page", b"<!DOCTYPE html><html>Log in".to_vec(), "web page"),
        ("nothing", Vec::new(), "empty"),
        ("other dashes", own.replace("-----", "—–").into_bytes(), "dashes"),
    ] {
        std::fs::write(work.path("bad.pem"), bytes)?;
        let (success, told) = work.eyrie(&["ctl", "--cacert", text(&work.path("bad.pem")), "get", "a"])?;
        ensure!(!success && told.contains(why) && told.contains("bad.pem"), "{name}: {told}");
    }
    Ok(())
}

#[test]
fn variables_and_paths_that_would_lead_elsewhere() -> Result<()> {
    let work = Work::new()?;
    for (value, why) in
        [("\"data\"", "quotes"), ("data\r", "line break"), ("~/data", "not expanded"), ("$HOME/data", "not replaced")]
    {
        let (success, told) = work.with("ETCD_DATA_DIR", value, &["serve"])?;
        ensure!(!success && told.contains("ETCD_DATA_DIR") && told.contains(why), "{value:?}: {told}");
    }
    let folder = "--data-dir=~/data";
    for command in [
        &["serve", folder][..],
        &["utl", "snapshot", "restore", "none.db", folder],
        &["up", "--data=~/data"],
        &["backup", "restore", "--archive", "file:///nowhere", folder],
        &["backup", "list", "--archive", "~/archive"],
        &["mirror", "~/a", "b"],
        &["milvus-backup", "--config=~/backup.yaml", "list"],
    ] {
        let (success, told) = work.eyrie(command)?;
        ensure!(!success && told.contains("not expanded"), "{command:?}: {told}");
    }
    let (success, told) = work.with("ETCDCTL_ENDPOINTS", "'127.0.0.1:1'", &["ctl", "get", "a"])?;
    ensure!(!success && told.contains("ETCDCTL_ENDPOINTS") && told.contains("quotes"), "{told}");
    let made: Vec<_> = std::fs::read_dir(work.path(""))?.filter_map(|entry| Some(entry.ok()?.file_name())).collect();
    ensure!(made.is_empty(), "something was made: {made:?}");
    Ok(())
}

#[test]
fn lists_of_endpoints() -> Result<()> {
    let work = Work::new()?;
    let store = Setup::new(&Program::under_test()?, &work.path(""))?.start()?;
    let spaced = format!(" {}, {},", store.endpoint(), store.endpoint());
    for command in [
        &["ctl", "--endpoints", &spaced, "endpoint", "health"][..],
        &["doctor", "--endpoints", &spaced],
        &["backup", "take", "--etcd", &spaced, "--archive", text(&work.path("archive"))],
    ] {
        let (_, told) = work.eyrie(command)?;
        ensure!(!told.contains("rror") && !told.contains("unhealthy"), "{command:?}: {told}");
    }
    let (success, told) = work.with("ETCDCTL_ENDPOINTS", &spaced, &["ctl", "put", "a", "b"])?;
    ensure!(success, "{told}");
    for command in [
        &["ctl", "--endpoints", "http://::1:2379", "get", "a"][..],
        &["backup", "take", "--etcd", "http://::1:2379", "--archive", text(&work.path("archive"))],
        &["serve", "--listen-client-urls", "http://::1:2379", "--advertise-client-urls", "http://::1:2379"],
    ] {
        let (success, told) = work.eyrie(command)?;
        ensure!(!success && told.contains("http://[::1]:2379"), "{command:?}: {told}");
    }
    Ok(())
}

/// A way in which a file was saved: its name, the bytes, and the cause that must be reported, or none where it must be read.
type Variant = (&'static str, Vec<u8>, Option<&'static str>);

fn variants(
    same: Vec<(&'static str, Vec<u8>)>,
    refused: impl IntoIterator<Item = (&'static str, Vec<u8>, &'static str)>,
) -> Vec<Variant> {
    let same = same.into_iter().map(|(name, bytes)| (name, bytes, None));
    same.chain(refused.into_iter().map(|(name, bytes, why)| (name, bytes, Some(why)))).collect()
}

/// Ways of saving that change no meaning.
fn ways() -> Vec<(&'static str, fn(&str) -> Vec<u8>)> {
    fn utf16(text: &str, order: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(order).collect()
    }
    vec![
        ("a byte-order mark", |text| format!("\u{feff}{text}").into_bytes()),
        ("Windows line ends and a mark", |text| format!("\u{feff}{}", text.replace('\n', "\r\n")).into_bytes()),
        ("old Mac line ends", |text| text.replace('\n', "\r").into_bytes()),
        ("UTF-16", |text| utf16(&format!("\u{feff}{}", text.replace('\n', "\r\n")), u16::to_le_bytes)),
        ("UTF-16, big end first", |text| utf16(&format!("\u{feff}{text}"), u16::to_be_bytes)),
        ("no final line end", |text| text.trim_end().into()),
        ("empty lines at the end", |text| format!("{text}\n\n\n").into_bytes()),
    ]
}

fn encodings(clean: &str) -> (Vec<(&'static str, Vec<u8>)>, Vec<(&'static str, Vec<u8>, &'static str)>) {
    let same = ways().into_iter().map(|(name, save)| (name, save(clean))).collect();
    let refused = vec![
        ("Latin-1", [clean.as_bytes(), b"\n# M\xfcller\n"].concat(), "UTF-8"),
        ("UTF-16 without a mark", clean.encode_utf16().flat_map(u16::to_le_bytes).collect(), "UTF-8"),
        ("a web page", format!("<!DOCTYPE html>\n<html>{clean}</html>").into_bytes(), "web page"),
        ("nothing", Vec::new(), "empty"),
        ("zeros, as after a power failure", vec![0; 64], "power failure"),
    ];
    (same, refused)
}

/// What happens to YAML. The clean text must have a comment, a value in quotes or not, and a nested key.
fn settings(clean: &str) -> Vec<Variant> {
    let (same, mut refused) = encodings(clean);
    let value = clean.replacen(": ", ":\u{a0}", 1);
    let quoted: String = clean.lines().map(|line| format!("> {line}\n")).collect();
    refused.extend([
        ("no-break spaces", value.into_bytes(), "no-break space"),
        ("no-break spaces that indent", clean.replacen("\n  ", "\n\u{a0}\u{a0}", 1).into_bytes(), "no-break space"),
        ("a code fence", format!("```yaml\n{clean}```\n").into_bytes(), "code fence"),
        ("marks of a quoted message", quoted.into_bytes(), "quoted message"),
        ("a name from a chat", format!("[10:42] Anna: {clean}").into_bytes(), "chat"),
        ("tabs", clean.replacen("\n  ", "\n\t", 1).into_bytes(), "tab"),
    ]);
    variants(same, refused)
}

/// A folder to work in, with nothing of this machine's settings.
struct Work {
    dir: tempfile::TempDir,
}

impl Work {
    fn new() -> Result<Work> {
        Ok(Work { dir: tempfile::tempdir()? })
    }

    fn path(&self, name: &str) -> PathBuf {
        if name.is_empty() { self.dir.path().to_owned() } else { self.dir.path().join(name) }
    }

    /// Runs the program; whether it succeeded, and all that it said.
    fn eyrie(&self, args: &[&str]) -> Result<(bool, String)> {
        self.with("EYRIE_TEST", "1", args)
    }

    fn with(&self, name: &str, value: &str, args: &[&str]) -> Result<(bool, String)> {
        let program = Program::under_test()?;
        let mut command = Command::new(&program.serve[0]);
        command.args(args).current_dir(self.dir.path()).env_clear().env("HOME", self.dir.path()).env(name, value);
        command.env("AWS_EC2_METADATA_DISABLED", "true").env("EYRIE_ALLOW_UNENCRYPTED", "true");
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let output = bounded(&mut command, LIMIT)?;
        let told = [output.stdout, output.stderr].concat();
        Ok((output.status.success(), String::from_utf8_lossy(&told).into_owned()))
    }

    /// Runs the program on each variant. One that is to be read must give what the clean file gives, which shows `value`.
    fn check_variants(
        &self,
        file: &str,
        clean: &str,
        value: &str,
        variants: &[Variant],
        run: impl Fn(&Path) -> Result<(bool, String)>,
    ) -> Result<()> {
        let path = self.path(file);
        std::fs::write(&path, clean)?;
        let right = run(&path)?;
        ensure!(right.1.contains(value), "the clean file shows no {value}: {}", right.1);
        let mut wrong = Vec::new();
        for (name, bytes, cause) in variants {
            std::fs::write(&path, bytes)?;
            let found = run(&path)?;
            let fine = match cause {
                None => found == right,
                Some(cause) => !found.0 && found.1.contains(cause) && found.1.contains(file),
            };
            if !fine {
                wrong.push(format!("{file} with {name} ({}): {}", cause.unwrap_or("to be read"), found.1.trim()));
            }
        }
        ensure!(wrong.is_empty(), "{}\nthe clean file: {}", wrong.join("\n"), right.1);
        Ok(())
    }
}

/// An S3 server that denies everything, and the access keys that it was shown.
fn store_that_denies() -> Result<(String, std::sync::mpsc::Receiver<String>)> {
    let listener = TcpListener::bind(("127.0.0.1", 0))?;
    let address = listener.local_addr()?.to_string();
    let (tell, keys) = sync_channel(1000);
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut head = Vec::new();
            let mut part = [0; 4096];
            while !head.windows(4).any(|end| end == b"\r\n\r\n") {
                match stream.read(&mut part) {
                    Ok(count @ 1..) => head.extend_from_slice(&part[..count]),
                    _ => break,
                }
            }
            let head = String::from_utf8_lossy(&head).into_owned();
            let key = head.split_once("Credential=").and_then(|(_, rest)| rest.split('/').next());
            let _ = tell.try_send(key.unwrap_or("a request without a key").to_owned());
            let body = "<Error><Code>AccessDenied</Code><Message>no</Message></Error>";
            let answer =
                format!("HTTP/1.1 403 Forbidden\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}", body.len());
            let _ = stream.write_all(answer.as_bytes());
        }
    });
    Ok((address, keys))
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap_or_default()
}
