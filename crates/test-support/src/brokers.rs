//! Apache Kafka and Apache Pulsar, from their Maven artifacts: one node each, on 127.0.0.1.

use std::fs::{self, File};
use std::io::{Error, Result};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::folders::target_dir;

const KAFKA_VERSION: &str = "4.1.2";
const PULSAR_VERSION: &str = "3.0.7";
/// Both log through it to their standard error.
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

/// A kind of broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Product {
    /// Apache Kafka, with its controller in the same process.
    Kafka,
    /// Apache Pulsar, standalone.
    Pulsar,
}

/// A broker with its files in a folder. It says how to run it, and runs nothing.
#[derive(Clone, Debug)]
pub struct Broker {
    /// Its kind.
    pub product: Product,
    /// Its folder. What is there from an earlier start stays.
    pub dir: PathBuf,
    /// The port for clients, that of Kafka's controller or of Pulsar's administration, and that of Pulsar's storage.
    pub ports: [u16; 3],
}

impl Product {
    /// The folder with its jars, which Maven fills once.
    pub fn fetch(self) -> Result<PathBuf> {
        let name = match self {
            Self::Kafka => format!("kafka-{KAFKA_VERSION}"),
            Self::Pulsar => format!("pulsar-{PULSAR_VERSION}"),
        };
        let home = target_dir()?.join("peers").join(name);
        let jars = home.join("jars");
        fs::create_dir_all(&home)?;
        let lock = File::create(home.join("lock"))?;
        lock.lock()?;
        if jars.is_dir() {
            return Ok(jars);
        }

        // The further repositories that Pulsar names have nothing that is needed.
        let mirror = "<mirror><id>none</id><mirrorOf>*,!central</mirrorOf><url>file:///nonexistent</url></mirror>";
        fs::write(home.join("settings.xml"), format!("<settings><mirrors>{mirror}</mirrors></settings>"))?;
        fs::write(home.join("pom.xml"), self.describe_project())?;
        let mut maven = Command::new("mvn");
        maven.args(["-q", "-B", "-s", "settings.xml", "dependency:copy-dependencies"]);
        maven.args(["-DincludeScope=runtime", "-DoutputDirectory=part"]).current_dir(&home).stdin(Stdio::null());

        let output =
            maven.output().map_err(|error| Error::other(format!("the brokers need Maven and Java 17: {error}")))?;
        if !output.status.success() {
            return Err(Error::other(format!("{maven:?}: {}", String::from_utf8_lossy(&output.stdout))));
        }
        fs::rename(home.join("part"), &jars)?;
        Ok(jars)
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

    /// The beginning of a command that runs one of its classes.
    pub fn java_command(&self) -> Result<String> {
        let jars = self.product.fetch()?;
        let (jars, dir) = (jars.display(), self.dir.display());
        let (_, logger, version) = LOGGER;
        let files = format!("-Djdk.net.hosts.file='{dir}/hosts' -Djava.io.tmpdir='{dir}'");
        Ok(format!("{JAVA} {files} -cp '{jars}/{logger}-{version}.jar:{jars}/*'"))
    }

    /// Whether its log shows that it serves clients.
    pub fn is_ready(&self) -> bool {
        let log = read_log(&self.dir);
        match self.product {
            Product::Kafka => log.contains("Kafka Server started"),
            Product::Pulsar => {
                log.contains("Created namespace pulsar/system")
                    || log.contains("GET /admin/v2/namespaces/pulsar/system ")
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
        settings.split_whitespace().map(str::to_owned).collect()
    }
}

fn read_log(dir: &Path) -> String {
    String::from_utf8_lossy(&fs::read(dir.join("log")).unwrap_or_default()).into_owned()
}
