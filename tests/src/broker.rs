//! A real Kafka or Pulsar on a machine, and the settings that make Milvus and the backup use it.

use anyhow::{Context, Result, bail, ensure};
pub use eyrie_test_support::brokers::Product;
use eyrie_test_support::brokers::{Broker, PULSAR_CHART_RETENTION, PULSAR_TOKEN, create_certificate};

use crate::binaries::source_dir;
use crate::runbook::{Machine, Process};

/// The usual ones; the machine has a network of its own. Each further node of Kafka has them a hundred higher.
const KAFKA_PORTS: [u16; 3] = [9092, 9093, 9094];
const PULSAR_PORTS: [u16; 3] = [6650, 8080, 3181];
const PULSAR_TLS_PORTS: [u16; 2] = [6651, 8443];
/// Where certificates and passwords are. A user gets them back after any loss.
const SECRETS: &str = "secrets";
/// The names of the `milvus.yaml` in Milvus's image, and few channels for a quick start.
pub const CHANNEL_VARIABLES: [&str; 7] = [
    "ROOTCOORD_DMLCHANNELNUM=4",
    "MSGCHANNEL_CHANNAMEPREFIX_CLUSTER=by-dev",
    "MSGCHANNEL_CHANNAMEPREFIX_ROOTCOORDDML=rootcoord-dml",
    "MSGCHANNEL_CHANNAMEPREFIX_REPLICATEMSG=replicate-msg",
    "MSGCHANNEL_CHANNAMEPREFIX_DATACOORDTIMETICK=datacoord-timetick-channel",
    "MSGCHANNEL_SUBNAMEPREFIX_DATACOORDSUBNAMEPREFIX=dataCoord",
    "MSGCHANNEL_SUBNAMEPREFIX_DATANODESUBNAMEPREFIX=dataNode",
];

/// How a broker is set up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrokerSetup {
    /// One node that admits everybody.
    Open(Product),
    /// One node, which the backup reaches with TLS and a login.
    Secured(Product),
    /// Three nodes of Kafka.
    KafkaCluster,
}

/// The running nodes of a broker; killed when dropped.
pub struct RunningBroker {
    setup: BrokerSetup,
    nodes: Vec<Broker>,
    processes: Vec<Option<Process>>,
}

impl BrokerSetup {
    /// The one that `EYRIE_QUEUE` names, if any.
    pub fn choose() -> Result<Option<Self>> {
        std::env::var("EYRIE_QUEUE").ok().as_deref().map(Self::parse).transpose()
    }

    /// The one with this name, such as `kafka-tls`.
    pub fn parse(name: &str) -> Result<Self> {
        let (product, variant) = name.split_once('-').unwrap_or((name, ""));
        Ok(match (Product::find(product), variant) {
            (Some(product), "") => Self::Open(product),
            (Some(product), "tls") => Self::Secured(product),
            (Some(Product::Kafka), "cluster") => Self::KafkaCluster,
            _ => bail!("EYRIE_QUEUE must be kafka, pulsar, kafka-tls, pulsar-tls or kafka-cluster, not {name}"),
        })
    }

    fn product(self) -> Product {
        match self {
            Self::Open(product) | Self::Secured(product) => product,
            Self::KafkaCluster => Product::Kafka,
        }
    }
}

impl RunningBroker {
    /// Starts it on the machine's folder `broker`, and waits until it serves clients.
    pub fn start(machine: &Machine, setup: BrokerSetup) -> Result<Self> {
        let product = setup.product();
        let describe = |number: u16| {
            let ports = match product {
                Product::Kafka => KAFKA_PORTS.map(|port| port + 100 * number),
                Product::Pulsar => PULSAR_PORTS,
            };
            Broker { product, dir: machine.path(&format!("broker/{number}")), ports }
        };
        let nodes: Vec<Broker> = (0..if setup == BrokerSetup::KafkaCluster { 3 } else { 1 }).map(describe).collect();

        let mut broker = Self { setup, processes: nodes.iter().map(|_| None).collect(), nodes };
        broker.start_stopped_nodes(machine)?;
        Ok(broker)
    }

    /// Kills all nodes, deletes their data, and starts them again.
    pub fn replace(&mut self, machine: &Machine) -> Result<()> {
        self.processes.fill_with(|| None);
        machine.run("rm -rf broker")?;
        self.start_stopped_nodes(machine)
    }

    /// Ends the node that `choice` selects, and starts it again. In a cluster, its topics get other leaders.
    pub fn restart(&mut self, machine: &Machine, choice: usize) -> Result<()> {
        match self.processes[choice % self.nodes.len()].take() {
            // after a kill, a standalone Pulsar may register its storage without end
            Some(process) if self.setup.product() == Product::Pulsar => process.stop()?,
            killed => drop(killed),
        }
        self.start_stopped_nodes(machine)
    }

    /// Makes Pulsar close its topics and their ledgers, as it does to balance its load. Returns false for Kafka, which has
    /// no such thing.
    pub fn unload_topics(&self, machine: &Machine) -> Result<bool> {
        match self.setup.product() {
            Product::Kafka => Ok(false),
            Product::Pulsar => self.call_pulsar(machine, "PUT", "namespaces/public/default/unload").map(|()| true),
        }
    }

    /// Deletes these topics, as the brokers' own tools do.
    pub fn delete_topics(&self, machine: &Machine, topics: &[&str]) -> Result<()> {
        match self.setup.product() {
            Product::Kafka => {
                let script = source_dir().join("python/kafka_delete_topics.py");
                machine
                    .run(&format!("python3 -B '{}' {} {}", script.display(), KAFKA_PORTS[0], topics.join(" ")))
                    .map(drop)
            }
            Product::Pulsar => topics.iter().try_for_each(|topic| {
                self.call_pulsar(machine, "DELETE", &format!("persistent/public/default/{topic}?force=true"))
            }),
        }
    }

    /// The content of the backup's setting `milvus.queue`.
    pub fn queue_setting(&self, machine: &Machine) -> String {
        let kind = self.setup.product().name();
        let at = machine.path(SECRETS).display().to_string();
        let [port, web_port] = PULSAR_TLS_PORTS;
        match self.setup {
            BrokerSetup::Secured(Product::Kafka) => format!(
                "type: kafka, brokers: ['127.0.0.1:{}'], sasl: {{username: me, password: !file '{at}/password'}}, \
                 tls: {{ca-file: '{at}/server.pem', cert-file: '{at}/client.pem', key-file: '{at}/client.key'}}",
                KAFKA_PORTS[2]
            ),
            BrokerSetup::Secured(Product::Pulsar) => format!(
                "type: pulsar, brokers: ['127.0.0.1:{port}'], admin: 'https://127.0.0.1:{web_port}', \
                 token: !file '{at}/token', tls: {{ca-file: '{at}/server.pem'}}"
            ),
            _ => format!("type: {kind}, brokers: {:?}", Vec::from_iter(self.nodes.iter().map(Broker::address))),
        }
    }

    /// The variables with the secrets of the logins, which an archive does not keep.
    pub fn list_secrets() -> [(String, String); 2] {
        [("EYRIE_KAFKA_PASSWORD", "right"), ("EYRIE_PULSAR_TOKEN", PULSAR_TOKEN)]
            .map(|(name, value)| (name.into(), value.into()))
    }

    /// Milvus's settings, as variables. It does without TLS, and with Kafka also without a login.
    pub fn list_variables(&self) -> Vec<String> {
        let mut variables = self.nodes[0].list_milvus_variables();
        match self.setup {
            BrokerSetup::KafkaCluster => {
                let addresses = Vec::from_iter(self.nodes.iter().map(Broker::address));
                variables.push(format!("KAFKA_BROKERLIST={}", addresses.join(",")));
            }
            BrokerSetup::Secured(Product::Pulsar) => {
                variables.extend(["PULSAR_AUTHPLUGIN=token".into(), format!("PULSAR_AUTHPARAMS=token:{PULSAR_TOKEN}")]);
            }
            _ => {}
        }
        variables.into_iter().chain(CHANNEL_VARIABLES.map(str::to_owned)).collect()
    }

    /// No node of a cluster is ready before a majority runs.
    fn start_stopped_nodes(&mut self, machine: &Machine) -> Result<()> {
        for number in 0..self.nodes.len() {
            if self.processes[number].is_none() {
                let node = &self.nodes[number];
                let command = node.configure(&self.list_settings(machine, node)?)?;
                self.processes[number] = Some(machine.start("broker.log", &command)?);
            }
        }
        for (node, process) in self.nodes.iter().zip(self.processes.iter_mut().flatten()) {
            let waited = machine.poll("the broker starts", || Ok(node.is_ready() || !process.is_running()));
            waited.with_context(|| node.log_tail())?;
            ensure!(process.is_running(), "the broker has ended:\n{}", node.log_tail());
        }
        Ok(())
    }

    fn list_settings(&self, machine: &Machine, node: &Broker) -> Result<Vec<String>> {
        let secrets = machine.path(SECRETS);
        let mut settings = match self.setup {
            BrokerSetup::Open(_) => Vec::new(),
            BrokerSetup::KafkaCluster => node.join_kafka_cluster(&self.nodes),
            BrokerSetup::Secured(product) => {
                machine.run(&format!(
                    "mkdir -p {SECRETS}; cd {SECRETS}; echo right > password; echo {PULSAR_TOKEN} > token"
                ))?;
                let server = create_certificate(&secrets, "server")?;
                match product {
                    Product::Kafka => node.require_kafka_login(&server, &create_certificate(&secrets, "client")?[0])?,
                    Product::Pulsar => Broker::require_pulsar_token(&server, PULSAR_TLS_PORTS)?,
                }
            }
        };
        if node.product == Product::Pulsar {
            settings.extend(PULSAR_CHART_RETENTION.map(str::to_owned));
        }
        Ok(settings)
    }

    fn call_pulsar(&self, machine: &Machine, method: &str, path: &str) -> Result<()> {
        let url = self.nodes[0].admin_url();
        let login = format!("-H 'Authorization: Bearer {PULSAR_TOKEN}'");
        machine
            .run(&format!("curl -sS --fail-with-body --noproxy '*' {login} -X {method} '{url}/admin/v2/{path}'"))
            .map(drop)
    }
}
