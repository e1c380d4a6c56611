//! The page of settings. Keys and meanings come from the structs that read `eyrie.yaml`, and defaults from the program.

use anyhow::{Context, Result, bail, ensure};
use eyrie_tests::files::paths_below;
use eyrie_tests::small_milvus::SmallMilvus;
use regex::Regex;
use serde_json::Value;

use super::{check_generated_part, format_row, read_source};

/// Each section: its key, its struct, and the struct's file below `crates/`. A struct that several keys share stands once.
const SECTIONS: [(&str, &str, &str); 17] = [
    ("", "Config", "backup/archive/src/config/mod.rs"),
    ("source", "SourceSection", "backup/archive/src/config/mod.rs"),
    ("milvus", "MilvusSection", "backup/archive/src/config/milvus.rs"),
    ("milvus.queue", "Settings", "milvus/queues/src/config.rs"),
    ("milvus.queue.tls", "BrokerTls", "milvus/queues/src/network.rs"),
    ("milvus.queue.sasl", "KafkaSasl", "milvus/queues/src/kafka/config.rs"),
    ("archive", "BucketConfig", "common/object-storage/src/config.rs"),
    ("archive.retry", "RetryConfig", "common/object-storage/src/bucket/retry.rs"),
    ("archive.object-lock", "ObjectLock", "common/object-storage/src/write_settings.rs"),
    ("replicas", "ReplicaSection", "backup/archive/src/config/replica.rs"),
    ("tail", "TailSection", "backup/archive/src/config/mod.rs"),
    ("retention", "Policy", "backup/catalog/src/retention/policy.rs"),
    ("retention.fulls", "Rule", "backup/catalog/src/retention/policy.rs"),
    ("logical", "LogicalSection", "milvus/formats/src/data/logical/schedule.rs"),
    ("agent", "AgentSection", "backup/archive/src/config/agent.rs"),
    ("agent.notify", "Target", "backup/archive/src/config/agent.rs"),
    ("console", "ConsoleSection", "backup/archive/src/config/agent.rs"),
];

/// The defaults that [`read_defaults`] cannot show.
const OTHER_DEFAULTS: [(&str, &str); 5] = [
    ("replicas", ""),
    ("milvus.root-path", "`files`"),
    ("milvus.pack-from", "`100`"),
    ("milvus.queue.namespace", "`public/default`"),
    ("milvus.queue.sasl.mechanism", "`PLAIN`"),
];

/// The meanings of the keys that have no doc comment, or one that links to code.
const OTHER_MEANINGS: [(&str, &str); 10] = [
    ("milvus.queue.type", "The kind of Milvus's message queue."),
    (
        "milvus.queue.path",
        "For rocksmq: Milvus's `rocksmq.path`. For Woodpecker on a volume: the folder with its logs.",
    ),
    ("milvus.queue.brokers", "For Kafka and Pulsar: `HOST:PORT` of one or more brokers."),
    ("milvus.queue.namespace", "For Pulsar: Milvus's `pulsar.tenant` and `pulsar.namespace`, as `TENANT/NAMESPACE`."),
    (
        "milvus.queue.admin",
        "For Pulsar: the URL of its admin API, if that is not at the default port of the first broker.",
    ),
    ("milvus.queue.tls", "For Kafka and Pulsar: set this section if the brokers expect TLS."),
    ("milvus.queue.sasl", "For Kafka: the credentials, if the brokers expect authentication."),
    ("milvus.queue.token", "For Pulsar: the token, if the brokers expect one."),
    (
        "archive.retry.total-secs",
        "Maximum total duration of all attempts in seconds. With the default, long copies wait longer for a store that \
         throttles.",
    ),
    (
        "agent.sample-percent",
        "Percentage of objects that `verify` reads. Default: 1, or 5 if `verify` or `verify-data` has another schedule.",
    ),
];

/// A field of a struct.
struct Setting {
    /// Its key within its section.
    name: String,
    rust_type: String,
    doc: String,
    is_required: bool,
}

#[test]
fn the_page_has_every_setting() -> Result<()> {
    let all_defaults = read_defaults()?;

    let mut page = String::new();
    for (section, name, file) in SECTIONS {
        let settings = parse_struct(&read_source(&format!("crates/{file}"))?, name)?;
        let defaults = find_section(&all_defaults, section);
        for key in defaults.as_object().into_iter().flat_map(|object| object.keys()) {
            ensure!(settings.iter().any(|setting| setting.name == *key), "the field for {key} was not found in {name}");
        }

        let heading = if section.is_empty() { "Top-level keys".to_owned() } else { format!("`{section}`") };
        page += &format!("\n## {heading}\n\n| key | value | default | meaning |\n|---|---|---|---|\n");
        for setting in &settings {
            page += &format_setting(section, setting, &defaults[setting.name.as_str()])?;
        }
    }
    check_generated_part("settings.md", &page)
}

/// A restore writes the backup's configuration with the defaults filled in. This one sets only what is required.
fn read_defaults() -> Result<Value> {
    let mut milvus = SmallMilvus::start()?;
    milvus.flush(1)?;
    milvus.configure(&format!(
        "replicas: [{{name: far, archive: {}}}]\nretention: {{}}\nlogical: {{config: {}}}",
        milvus.path("replica").display(),
        milvus.path("backup.yaml").display()
    ))?;
    milvus.backup_ok("take")?;

    // a copy beside the original gets no configuration
    milvus.store.kill9()?;
    let restored = milvus.path("restored");
    milvus.backup_ok(&format!("restore --data-dir {0}/data --to-bucket {0}/bucket", restored.display()))?;
    let file = paths_below(&restored)?.into_iter().find(|file| file.ends_with("eyrie.yaml"));
    Ok(yaml_serde::from_str(&std::fs::read_to_string(file.context("the restore has written no eyrie.yaml")?)?)?)
}

/// The section with this key; of a list, its first entry.
fn find_section<'a>(config: &'a Value, key: &str) -> &'a Value {
    let section = key.split_terminator('.').fold(config, |value, name| &value[name]);
    if section.is_array() { &section[0] } else { section }
}

fn parse_struct(source: &str, name: &str) -> Result<Vec<Setting>> {
    let definition = Regex::new(&format!(r"(?m)((?:^#\[.*\n)*)^(?:pub )?struct {name} \{{\n((?: .*\n|\n)*)"))?;
    let definition = definition.captures(source).with_context(|| format!("the struct {name} was not found"))?;
    let has_defaults = definition[1].contains("default");
    let field = Regex::new(r"(?m)((?:^    ///.*\n)*)((?:^    #\[.*\n)*)^    (?:pub\S* )?(?:r#)?(\w+): (.+),$")?;

    let mut settings = Vec::new();
    for found in field.captures_iter(&definition[2]).filter(|found| !found[2].contains("serde(skip)")) {
        ensure!(!found[2].contains("rename") && !found[2].contains("flatten"), "{name}: unknown key of {}", &found[3]);
        let doc: Vec<&str> = found[1].lines().map(|line| line.trim_start_matches([' ', '/'])).collect();
        let mut doc = doc.join(" ");
        if let Some(alias) = found[2].split("alias = \"").nth(1).and_then(|rest| rest.split('"').next()) {
            doc += &format!(" Also accepted as `{alias}`.");
        }

        let is_optional = has_defaults || found[2].contains("default") || found[4].starts_with("Option<");
        let rust_type = found[4].to_owned();
        settings.push(Setting { name: found[3].replace('_', "-"), rust_type, doc, is_required: !is_optional });
    }
    Ok(settings)
}

fn format_setting(section: &str, setting: &Setting, default: &Value) -> Result<String> {
    let key = if section.is_empty() { setting.name.clone() } else { format!("{section}.{}", setting.name) };

    let meaning = look_up(&OTHER_MEANINGS, &key).unwrap_or(setting.doc.as_str());
    let links_to_code = meaning.contains("::");
    ensure!(!meaning.is_empty() && !links_to_code, "{key} needs a doc comment that an operator can read");

    let default = match look_up(&OTHER_DEFAULTS, &key) {
        Some(default) => default.to_owned(),
        None => describe_default(setting, default),
    };
    let value = describe_type(&setting.rust_type).with_context(|| format!("the setting {key}"))?;
    Ok(format_row(&[&format!("`{key}`"), &value, &default, meaning]))
}

fn look_up(table: &[(&str, &'static str)], key: &str) -> Option<&'static str> {
    table.iter().find(|entry| entry.0 == key).map(|entry| entry.1)
}

fn describe_default(setting: &Setting, default: &Value) -> String {
    if setting.is_required {
        return "required".to_owned();
    }
    // Such a value is one that the test or the restore has set.
    if setting.rust_type.starts_with("Option<") {
        return String::new();
    }
    match default {
        Value::Null if setting.rust_type == "bool" => "`false`".to_owned(),
        Value::Null | Value::Object(_) => String::new(),
        Value::String(text) => format!("`{text}`"),
        other => format!("`{other}`"),
    }
}

fn describe_type(rust_type: &str) -> Result<String> {
    let unwrap = |wrapper: &str| rust_type.strip_prefix(wrapper).and_then(|rest| rest.strip_suffix('>'));
    if let Some(inner) = unwrap("Option<") {
        return describe_type(inner);
    }
    if let Some(inner) = unwrap("Vec<") {
        return Ok(format!("list of {}", describe_type(inner)?));
    }

    // A queue is read through another struct.
    let name = if rust_type == "QueueConfig" { "Settings" } else { rust_type };
    if let Some((section, ..)) = SECTIONS.iter().find(|section| section.1 == name) {
        return Ok(format!("[section](#{})", section.replace('.', "")));
    }

    let description = match name {
        "bool" => "`true`, `false`",
        "u8" | "u32" | "u64" | "usize" => "number",
        "String" => "text",
        "PathBuf" => "path",
        "SocketAddr" => "`IP:PORT`",
        "BucketUrl" => "address",
        "SecretSource" => "secret",
        "Period" => "period",
        "When" => "schedule",
        "Zone" => "`utc`, `local`",
        "QueueKind" => "`rocksmq`, `kafka`, `pulsar`, `woodpecker`",
        "SaslMechanism" => "`PLAIN`, `SCRAM-SHA-256`, `SCRAM-SHA-512`",
        "LockMode" => "`governance`, `compliance`",
        "ServerSideEncryption" => "`s3`, `kms`",
        _ => bail!("add the type {name} to SECTIONS or to describe_type in {}", file!()),
    };
    Ok(description.to_owned())
}
