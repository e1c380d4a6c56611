//! Apache Kafka and Apache Pulsar, from their Maven artifacts, on 127.0.0.1.

use std::fs;
use std::io::{Error, Result};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};

use crate::peers::once;
use crate::ports;
use crate::process::Process;
use crate::tiers::Tier;

const KAFKA_VERSION: &str = "4.1.2";
const PULSAR_VERSION: &str = "3.0.7";
/// Both brokers log through this library to their standard error.
const LOGGER: (&str, &str, &str) = ("org.slf4j", "slf4j-simple", "1.7.36");
/// A start that is short and small matters more than later speed.
const JAVA: &str = "java -Xmx768m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -Djava.net.preferIPv4Stack=true";
/// The parts of Java that Pulsar reaches into.
const OPENED_FOR_PULSAR: [&str; 9] = [
    "java.base/java.io",
    "java.base/java.nio",
    "java.base/java.util.zip",
    "java.base/jdk.internal.misc",
    "java.base/jdk.internal.platform",
    "java.base/sun.net",
    "java.base/sun.nio.ch",
    "java.management/sun.management",
    "jdk.management/com.sun.management.internal",
];

/// The settings with which Milvus's chart makes Pulsar keep messages.
pub const PULSAR_CHART_RETENTION: [&str; 2] = ["defaultRetentionTimeInMinutes=10080", "defaultRetentionSizeInMB=8192"];
/// The token of the role `me`, after [`Broker::require_pulsar_token`].
pub const PULSAR_TOKEN: &str = "eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJtZSJ9.GP3UHekyI2KZBfVmqpyje_MWWl1jjpYSB1onEdJ4Kys";
const SIGNING_KEY: &str = "a key that only signs the token of a test";

/// A kind of broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Product {
    /// Apache Kafka, with its controller in the same process.
    Kafka,
    /// Apache Pulsar, standalone.
    Pulsar,
}

/// A broker with its files in a folder.
#[derive(Clone, Debug)]
pub struct Broker {
    /// The broker's kind.
    pub product: Product,
    /// The broker's folder. What is there from an earlier start stays.
    pub dir: PathBuf,
    /// The port for clients, that of Kafka's controller or of Pulsar's administration, and that of Pulsar's storage.
    pub ports: [u16; 3],
}

impl Product {
    /// The product with this name.
    pub fn find(name: &str) -> Option<Self> {
        [Self::Kafka, Self::Pulsar].into_iter().find(|product| product.name() == name)
    }

    /// As in Milvus's `mq.type`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Kafka => "kafka",
            Self::Pulsar => "pulsar",
        }
    }

    /// The folder with its jars, which Maven fills once.
    pub fn fetch(self) -> anyhow::Result<PathBuf> {
        let name = match self {
            Self::Kafka => format!("apache-kafka-{KAFKA_VERSION}"),
            Self::Pulsar => format!("apache-pulsar-{PULSAR_VERSION}"),
        };
        let project = self.describe_project();
        Ok(once(Tier::All, &name, &[&project], |dir| fetch_jars(dir, &project))?.join("jars"))
    }

    fn describe_project(self) -> String {
        let depend = |(group, artifact, version): (&str, &str, &str), more: &str| {
            let name =
                format!("<groupId>{group}</groupId><artifactId>{artifact}</artifactId><version>{version}</version>");
            format!("<dependency>{name}{more}</dependency>")
        };
        // Maven takes minutes for the ranges of gRPC's versions, and only Pulsar's functions use it.
        let without_grpc =
            "<exclusions><exclusion><groupId>io.grpc</groupId><artifactId>*</artifactId></exclusion></exclusions>";
        let (versions, broker) = match self {
            Self::Kafka => (String::new(), depend(("org.apache.kafka", "kafka_2.13", KAFKA_VERSION), "")),
            Self::Pulsar => (
                depend(("org.apache.pulsar", "pulsar", PULSAR_VERSION), "<type>pom</type><scope>import</scope>"),
                depend(("org.apache.pulsar", "pulsar-broker", PULSAR_VERSION), without_grpc),
            ),
        };
        format!(
            "<project><modelVersion>4.0.0</modelVersion><groupId>eyrie</groupId><artifactId>peer</artifactId>\
             <version>0</version><dependencyManagement><dependencies>{versions}</dependencies></dependencyManagement>\
             <dependencies>{broker}{}</dependencies></project>",
            depend(LOGGER, "")
        )
    }
}

impl Broker {
    /// `host:port` for clients.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.ports[0])
    }

    /// The URL of Pulsar's administration.
    pub fn admin_url(&self) -> String {
        format!("http://127.0.0.1:{}", self.ports[1])
    }

    /// The variables that make Milvus use it.
    pub fn list_milvus_variables(&self) -> Vec<String> {
        let [client, second, _] = self.ports;
        let address = match self.product {
            Product::Kafka => format!("KAFKA_BROKERLIST={}", self.address()),
            Product::Pulsar => format!("PULSAR_ADDRESS=127.0.0.1 PULSAR_PORT={client} PULSAR_WEBPORT={second}"),
        };
        split_settings(&format!("MQ_TYPE={} {address}", self.product.name()))
    }

    /// The settings of a further listener of Kafka at the third port, with TLS. It asks for this client's certificate, and
    /// only the user `me` has rights. That and `guest` have the password `right`.
    pub fn require_kafka_login(&self, [cert, key]: &[String; 2], client_cert: &str) -> Result<Vec<String>> {
        let store = format!("{key}.store");
        fs::write(&store, [fs::read(key)?, fs::read(cert)?].concat())?;
        let [plain, controller, secure] = self.ports;
        let settings = format!(
            "listeners=PLAINTEXT://127.0.0.1:{plain},CONTROLLER://127.0.0.1:{controller},SASL_SSL://127.0.0.1:{secure} \
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL \
             ssl.keystore.type=PEM ssl.keystore.location={store} ssl.truststore.type=PEM ssl.truststore.location={client_cert} \
             listener.name.sasl_ssl.ssl.client.auth=required sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512 \
             authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer super.users=User:ANONYMOUS;User:me"
        );

        let module = |mechanism: &str, class: &str| {
            format!("listener.name.sasl_ssl.{mechanism}.sasl.jaas.config=org.apache.kafka.common.security.{class};")
        };
        let logins = [
            module("plain", "plain.PlainLoginModule required user_me=\"right\" user_guest=\"right\""),
            module("scram-sha-256", "scram.ScramLoginModule required"),
            module("scram-sha-512", "scram.ScramLoginModule required"),
        ];
        Ok(split_settings(&settings).into_iter().chain(logins).collect())
    }

    /// The settings with which Pulsar asks for [`PULSAR_TOKEN`], and serves TLS at two further ports.
    pub fn require_pulsar_token([cert, key]: &[String; 2], [port, web_port]: [u16; 2]) -> Result<Vec<String>> {
        let signing_key = format!("{key}.signing");
        fs::write(&signing_key, SIGNING_KEY)?;
        Ok(split_settings(&format!(
            "brokerServicePortTls={port} webServicePortTls={web_port} tlsCertificateFilePath={cert} tlsKeyFilePath={key} \
             authenticationEnabled=true authenticationProviders=org.apache.pulsar.broker.authentication.AuthenticationProviderToken \
             tokenSecretKey=file://{signing_key} brokerClientAuthenticationParameters=token:{PULSAR_TOKEN} \
             brokerClientAuthenticationPlugin=org.apache.pulsar.client.impl.auth.AuthenticationToken"
        )))
    }

    /// The settings of one of several nodes of Kafka, each of which is a controller too. Every topic is on all of them.
    pub fn join_kafka_cluster(&self, nodes: &[Self]) -> Vec<String> {
        let voters: Vec<String> = nodes.iter().map(|node| format!("{0}@127.0.0.1:{0}", node.ports[1])).collect();
        let id = self.ports[1];
        let voters = voters.join(",");
        let count = nodes.len();
        split_settings(&format!(
            "node.id={id} controller.quorum.voters={voters} default.replication.factor={count} min.insync.replicas=2 \
             offsets.topic.replication.factor={count}"
        ))
    }

    /// Writes its settings, with these lines of `NAME=VALUE` instead of the defaults. Returns the command that runs it.
    pub fn configure(&self, settings: &[String]) -> Result<String> {
        fs::create_dir_all(&self.dir)?;
        let all = [self.list_settings(), settings.to_vec()].concat();
        fs::write(self.dir.join("settings"), all.join("\n"))?;
        // it looks up the name of the machine
        let host = fs::read_to_string("/proc/sys/kernel/hostname")?;
        fs::write(self.dir.join("hosts"), format!("127.0.0.1 localhost {host}"))?;

        let java = self.java_command()?;
        let start = match self.product {
            Product::Kafka => format!(
                "[ -d data ] || {java} kafka.tools.StorageTool format -c settings -t {:021}A\nexec {java} kafka.Kafka settings",
                std::process::id()
            ),
            Product::Pulsar => format!(
                "exec {java} -XX:MaxDirectMemorySize=768m {} org.apache.pulsar.PulsarStandaloneStarter --config settings \
                 --bookkeeper-port {} --no-functions-worker --no-stream-storage",
                OPENED_FOR_PULSAR.map(|part| format!("--add-opens={part}=ALL-UNNAMED")).join(" "),
                self.ports[2]
            ),
        };
        let script = self.dir.join("run");
        fs::write(&script, format!("set -e\ncd '{}'\nexec >log 2>&1\n{start}\n", self.dir.display()))?;
        let _ = fs::remove_file(self.dir.join("log"));
        Ok(format!("sh '{}'", script.display()))
    }

    /// A broker on free ports, which does not run yet.
    pub fn on_free_ports(product: Product, dir: &Path) -> Result<Self> {
        Ok(Self { product, dir: dir.to_owned(), ports: [ports::free()?, ports::free()?, ports::free()?] })
    }

    /// Starts the broker with these settings. It does not wait, since no node of a cluster is ready before a majority runs.
    pub fn spawn(&self, settings: &[String]) -> Result<Process> {
        let line = format!("exec {}", self.configure(settings)?);
        Process::spawn(Command::new("sh").args(["-c", &line]).stdin(Stdio::null()))
    }

    /// Waits until the broker's process serves clients.
    pub fn await_start(&self, process: &mut Process) -> Result<()> {
        if !process.await_start(|| self.is_ready()) {
            return Err(Error::other(format!("the broker does not start:\n{}", self.log_tail())));
        }
        Ok(())
    }

    /// The beginning of a command that runs one of its classes.
    pub fn java_command(&self) -> Result<String> {
        let jars = self.product.fetch().map_err(|error| Error::other(format!("{error:#}")))?;
        let jars = jars.display();
        let dir = self.dir.display();
        let (_, logger, version) = LOGGER;
        let files = format!("-Djdk.net.hosts.file='{dir}/hosts' -Djava.io.tmpdir='{dir}'");
        Ok(format!("{JAVA} {files} -cp '{jars}/{logger}-{version}.jar:{jars}/*'"))
    }

    /// Whether the broker's log shows that it serves clients.
    pub fn is_ready(&self) -> bool {
        let log = read_log(&self.dir);
        match self.product {
            Product::Kafka => log.contains("Kafka Server started"),
            Product::Pulsar => {
                let is_restarted =
                    log.contains("/ledgers already exists") && log.contains("messaging service is ready");
                is_restarted || log.contains("Created namespace pulsar/system")
            }
        }
    }

    /// The last lines of its log.
    pub fn log_tail(&self) -> String {
        let log = read_log(&self.dir);
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(20)..].join("\n")
    }

    fn list_settings(&self) -> Vec<String> {
        let [client, second, _] = self.ports;
        let settings = match self.product {
            Product::Kafka => format!(
                "process.roles=broker,controller node.id=1 log.dirs=data controller.listener.names=CONTROLLER \
                 controller.quorum.voters=1@127.0.0.1:{second} \
                 listeners=PLAINTEXT://127.0.0.1:{client},CONTROLLER://127.0.0.1:{second} \
                 offsets.topic.replication.factor=1 offsets.topic.num.partitions=1 log.cleaner.dedupe.buffer.size=4194304"
            ),
            Product::Pulsar => format!(
                "clusterName=standalone bindAddress=127.0.0.1 advertisedAddress=127.0.0.1 brokerServicePort={client} \
                 webServicePort={second} managedLedgerDefaultEnsembleSize=1 managedLedgerDefaultWriteQuorum=1 \
                 managedLedgerDefaultAckQuorum=1 allowLoopback=true listeningInterface=lo journalSyncData=false \
                 diskUsageThreshold=0.999 diskUsageWarnThreshold=0.998 loadBalancerEnabled=false \
                 loadManagerClassName=org.apache.pulsar.broker.loadbalance.NoopLoadManager"
            ),
        };
        split_settings(&settings)
    }
}

/// Writes `<name>.pem` and `<name>.key` for 127.0.0.1 unless they exist, and returns their paths.
pub fn create_certificate(dir: &Path, name: &str) -> Result<[String; 2]> {
    let paths = ["pem", "key"].map(|extension| format!("{}/{name}.{extension}", dir.display()));
    let mut command = Command::new("openssl");
    command.args("req -x509 -newkey rsa:2048 -nodes -days 2".split(' '));
    command.args(["-addext", "subjectAltName=IP:127.0.0.1", "-subj", &format!("/CN={name}")]);
    command.args(["-out", &paths[0], "-keyout", &paths[1]]);
    if !Path::new(&paths[0]).exists() && !command.output()?.status.success() {
        return Err(Error::other(format!("{command:?} has failed")));
    }
    Ok(paths)
}

/// Splits at white space.
pub fn split_settings(settings: &str) -> Vec<String> {
    settings.split_whitespace().map(str::to_owned).collect()
}

/// Fills `dir/jars` with the dependencies of a Maven project.
fn fetch_jars(dir: &Path, project: &str) -> anyhow::Result<()> {
    // The further repositories that Pulsar names have nothing that is needed.
    let empty = format!("<url>file://{}/empty</url>", dir.display());
    let mirror = format!("<mirror><id>none</id><mirrorOf>*,!central</mirrorOf>{empty}</mirror>");
    fs::write(dir.join("settings.xml"), format!("<settings><mirrors>{mirror}</mirrors></settings>"))?;
    fs::write(dir.join("pom.xml"), project)?;

    let mut maven = Command::new("mvn");
    maven.args(["-q", "-B", "-s", "settings.xml", "dependency:copy-dependencies"]);
    maven.args(["-DincludeScope=runtime", "-DoutputDirectory=jars"]).current_dir(dir).stdin(Stdio::null());
    let output = maven.output().context("the brokers need Maven and Java 17")?;
    // Maven writes its errors to standard output.
    ensure!(output.status.success(), "{maven:?}: {}", String::from_utf8_lossy(&output.stdout));
    Ok(())
}

fn read_log(dir: &Path) -> String {
    String::from_utf8_lossy(&fs::read(dir.join("log")).unwrap_or_default()).into_owned()
}
