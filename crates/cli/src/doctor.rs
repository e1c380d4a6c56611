//! `eyrie doctor`: diagnoses a cluster and suggests commands.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Parser, ValueEnum};
use eyrie_agent::doctor::{
    BucketCheck, Diagnosis, Finding, MemberStatus, Observations, ObservedMember, Severity, Subject, diagnose,
};
use eyrie_api::client::User;
use eyrie_archive::config::{MilvusSection, SourceConfig};
use eyrie_object_storage::bucket::{BucketConfig, BucketUrl};
use eyrie_text::{ArchiveFlags, byte_size, plural};

use crate::backup::OrExit;
use crate::{Exit, output};

/// The command line is invalid, or a file that it names cannot be read.
const USAGE: i32 = 64;

/// Diagnose a running cluster, its host and Milvus's bucket, and suggest commands
///
/// Exit code: 0 no findings or only notes, 1 warnings, 2 critical findings, 64 invalid command line.
#[derive(Debug, Parser)]
#[command(name = "eyrie doctor", disable_version_flag = true)]
pub(super) struct Args {
    /// Client endpoints of the members, separated by commas
    #[arg(long, env = "ETCDCTL_ENDPOINTS", default_value = "127.0.0.1:2379", value_delimiter = ',')]
    endpoints: Vec<String>,
    /// Check all members in the cluster's member list instead
    #[arg(long)]
    cluster: bool,
    /// CA certificates that verify the members' certificates
    #[arg(long, env = "ETCDCTL_CACERT", default_value = "", hide_default_value = true)]
    cacert: String,
    /// Client certificate
    #[arg(long, env = "ETCDCTL_CERT", default_value = "", hide_default_value = true)]
    cert: String,
    /// Key of the client certificate
    #[arg(long, env = "ETCDCTL_KEY", default_value = "", hide_default_value = true)]
    key: String,
    /// Accept any server certificate without verification
    #[arg(long)]
    insecure_skip_tls_verify: bool,
    /// User for authentication, as name:password
    #[arg(long, env = "ETCDCTL_USER", hide_env_values = true)]
    user: Option<String>,
    /// Password, if not given in --user
    #[arg(long, env = "ETCDCTL_PASSWORD", hide_env_values = true)]
    password: Option<String>,
    /// Root path of the Milvus to check [default: by-dev; for the bucket, every Milvus]
    #[arg(long)]
    root_path: Option<String>,
    /// Configuration of the backup: check its source, its archive, and Milvus's bucket [default: the one that `status` finds,
    /// unless flags name a store]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Milvus's bucket: check that it has the files that the metadata names
    #[arg(long, value_name = "ADDRESS")]
    bucket: Option<String>,
    /// Milvus's minio.rootPath in that bucket [default: files]
    #[arg(long, value_name = "PATH")]
    bucket_root: Option<String>,
    /// Check the bucket against this snapshot of etcd instead of a running cluster
    #[arg(long, value_name = "FILE", conflicts_with = "cluster")]
    snapshot: Option<PathBuf>,
    /// Output format
    #[arg(short = 'w', long, value_enum, default_value = "text")]
    output: Output,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Output {
    Text,
    Json,
}

/// Runs the command and returns the exit code.
pub(crate) fn run(args: Vec<OsString>) -> Exit {
    let has_endpoints = args.iter().any(|arg| arg.as_encoded_bytes().starts_with(b"--endpoints"));
    let mut args: Args =
        crate::arguments::parse("eyrie doctor", args).map_err(|code| if code == 0 { 0 } else { USAGE })?;
    // with flags for another store, a found configuration could be that of the wrong backup
    let names_store = has_endpoints || args.snapshot.is_some() || std::env::var_os("ETCDCTL_ENDPOINTS").is_some();
    if args.config.is_none() && !names_store && args.user.is_none() && args.cert.is_empty() && args.cacert.is_empty() {
        args.config = crate::config::find().cloned();
    }
    let examined = args.subject(has_endpoints).and_then(|subject| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| format!("cannot start: {error}"))?;
        runtime.block_on(diagnose(&subject))
    });
    let Diagnosis { seen, bucket, findings: found } =
        examined.or_refuse(crate::progress::Output::Text).map_err(|_| USAGE)?;

    match args.output {
        Output::Text => output::out(&text(&seen, bucket.as_ref(), &found)),
        Output::Json => output::out(&json(&seen, bucket.as_ref(), &found)),
    }
    match found.first().map(|finding| finding.severity) {
        None | Some(Severity::Note) => Ok(0),
        Some(Severity::Warning) => Ok(1),
        Some(Severity::Critical) => Ok(2),
    }
}

impl Args {
    /// With `--config`, only endpoints on the command line replace the configured ones, not those of the environment.
    fn subject(&self, has_endpoints: bool) -> Result<Subject, String> {
        let mut config =
            self.config.as_deref().map(crate::config::read).transpose().map_err(|error| error.to_string())?;
        let mut milvus = config.as_ref().and_then(|config| config.milvus.clone());
        if let Some(address) = &self.bucket {
            let url = BucketUrl::parse(address).map_err(|error| error.to_string())?;
            let root = milvus.and_then(|configured| configured.root);
            milvus = Some(MilvusSection { root, ..MilvusSection::of_bucket(BucketConfig::new(url)) });
        }
        match &mut milvus {
            Some(milvus) => {
                milvus.root = self.root_path.clone().or(milvus.root.take());
                milvus.root_path = self.bucket_root.clone().unwrap_or(milvus.root_path.clone());
            }
            None if self.snapshot.is_some() || self.bucket_root.is_some() => {
                return Err("Milvus's bucket is not known: add --bucket ADDRESS, or --config FILE".into());
            }
            None => {}
        }

        let source = match &mut config {
            None => self.source()?,
            Some(config) => {
                config.milvus.clone_from(&milvus);
                if has_endpoints {
                    config.source.endpoints = self.endpoints();
                }
                config.source().map_err(|error| error.to_string())?
            }
        };
        Ok(Subject {
            heal_flags: self.heal_flags(&source),
            config,
            source,
            all_members: self.cluster,
            snapshot: self.snapshot.clone(),
            root: self.root_path.clone(),
            milvus,
        })
    }

    fn endpoints(&self) -> Vec<String> {
        self.endpoints.iter().flat_map(|endpoints| eyrie_text::list(endpoints)).collect()
    }

    fn source(&self) -> Result<SourceConfig, String> {
        let user = self.user.as_ref().map(|user| match (&self.password, user.split_once(':')) {
            (Some(password), _) => Ok(User { name: user.clone(), password: password.clone() }),
            (None, Some((name, password))) => Ok(User { name: name.into(), password: password.into() }),
            (None, None) => Err("--user needs a password: --user name:password, or ETCDCTL_PASSWORD"),
        });
        Ok(SourceConfig {
            endpoints: self.endpoints(),
            ca_file: self.cacert.clone(),
            cert_file: self.cert.clone(),
            key_file: self.key.clone(),
            insecure_skip_verify: self.insecure_skip_tls_verify,
            user: user.transpose()?,
            ..SourceConfig::default()
        })
    }

    /// The store and the bucket of these arguments, as flags of `eyrie backup`.
    fn heal_flags(&self, source: &SourceConfig) -> ArchiveFlags {
        let store = match &self.config {
            Some(file) => ("--config", file.display().to_string()),
            None => ("--etcd", source.endpoints.join(",")),
        };
        let typed =
            [("--bucket", &self.bucket), ("--bucket-root", &self.bucket_root), ("--milvus-root", &self.root_path)];
        let typed = typed.into_iter().filter_map(|(flag, value)| Some((flag, value.clone()?)));
        std::iter::once(store).chain(typed).collect()
    }
}

fn text(seen: &Observations, bucket: Option<&BucketCheck>, found: &[Finding]) -> String {
    // Equal findings of several members are printed once.
    let groups: Vec<&[Finding]> =
        found.chunk_by(|a, b| (a.severity, &a.what, &a.then) == (b.severity, &b.what, &b.then)).collect();
    let mut text = format!("{}\n\nChecked:\n", summary(&groups));
    for member in &seen.members {
        let state = match &member.status {
            Ok(status) => describe_state(member, status),
            Err(_) => "no response".into(),
        };
        text.push_str(&format!("  {}  {state}\n", member.endpoint));
    }
    if let Some(milvus) = &seen.metadata {
        text.push_str(&format!("  Milvus {} at `{}`\n", milvus.version, milvus.root));
        milvus.notes.iter().for_each(|note| text.push_str(&format!("    {note}\n")));
    }
    match bucket {
        Some(bucket) => bucket.summary().iter().for_each(|summary| text.push_str(&format!("  {summary}\n"))),
        None if seen.metadata.is_some() => text.push_str("Not checked: Milvus's bucket; add --bucket ADDRESS\n"),
        None => {}
    }
    for alike in groups {
        let Finding { severity, what, then, .. } = &alike[0];
        let about = alike.iter().map(|finding| finding.about.as_str()).collect::<Vec<_>>().join(", ");
        let severity = match severity {
            Severity::Note => "note",
            Severity::Warning => "WARNING",
            Severity::Critical => "CRITICAL",
        };
        text.push_str(&format!("\n{severity}  {about}\n  {what}.\n  → {then}\n"));
    }
    text + &bucket.map(BucketCheck::files).unwrap_or_default()
}

/// The first line: how many findings of each severity follow.
fn summary(groups: &[&[Finding]]) -> String {
    let nouns = [(Severity::Critical, "critical problem"), (Severity::Warning, "warning"), (Severity::Note, "note")];
    let describe = |(severity, noun): (Severity, &str)| {
        let count = groups.iter().filter(|alike| alike[0].severity == severity).count();
        (count > 0).then(|| plural(count as u64, noun))
    };
    let counts: Vec<String> = nouns.into_iter().filter_map(describe).collect();
    if counts.is_empty() { "No problems found.".into() } else { format!("Found {}.", counts.join(", ")) }
}

fn describe_state(member: &ObservedMember, status: &MemberStatus) -> String {
    // Eyrie reports the version of etcd that it is compatible with.
    let program = if member.has_metric("eyrie_build_info") { "Eyrie as etcd" } else { "version" };
    format!(
        "{}, {program} {}, database size {}, revision {}",
        status.role(),
        status.version,
        byte_size(status.db_bytes),
        status.revision
    )
}

fn json(seen: &Observations, bucket: Option<&BucketCheck>, found: &[Finding]) -> String {
    let endpoints: Vec<&str> = seen.members.iter().map(|member| member.endpoint.as_str()).collect();
    let bucket = bucket.and_then(|bucket| bucket.result.as_ref().ok());
    let page =
        serde_json::json!({ "endpoints": endpoints, "milvus": seen.metadata, "bucket": bucket, "findings": found });
    format!("{page}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_begins_with_the_number_of_printed_findings() {
        let finding = |severity, about: &str, what: &str| Finding {
            severity,
            kind: "test",
            about: about.into(),
            what: what.into(),
            then: "Fix it".into(),
        };
        let found = [
            finding(Severity::Critical, "m1", "Down"),
            finding(Severity::Warning, "m2", "Slow"),
            finding(Severity::Warning, "m3", "Slow"),
            finding(Severity::Warning, "m3", "Full"),
        ];
        let seen = Observations::default();

        assert_eq!(text(&seen, None, &found).lines().next(), Some("Found 1 critical problem, 2 warnings."));
        assert_eq!(text(&seen, None, &[]).lines().next(), Some("No problems found."));
    }
}
