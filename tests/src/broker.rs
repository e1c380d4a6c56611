//! A real Kafka or Pulsar on a machine, and the settings that make Milvus and the backup use it.

use anyhow::{Context, Result, bail, ensure};
use eyrie_test_support::brokers::Broker;
pub use eyrie_test_support::brokers::Product;

use crate::runbook::{Machine, Process};

/// The usual ones; the machine has a network of its own.
const KAFKA_PORTS: [u16; 3] = [9092, 9093, 0];
const PULSAR_PORTS: [u16; 3] = [6650, 8080, 3181];
/// That of Milvus's chart.
const PULSAR_RETENTION: [&str; 2] = ["defaultRetentionTimeInMinutes=10080", "defaultRetentionSizeInMB=8192"];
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

/// A running broker; killed when dropped.
pub struct RunningBroker {
    broker: Broker,
    _process: Process,
}

impl RunningBroker {
    /// Starts it on the machine's folder `broker`, and waits until it serves clients.
    pub fn start(machine: &Machine, product: Product) -> Result<Self> {
        let (ports, settings) = match product {
            Product::Kafka => (KAFKA_PORTS, Vec::new()),
            Product::Pulsar => (PULSAR_PORTS, PULSAR_RETENTION.map(str::to_owned).to_vec()),
        };
        let broker = Broker { product, dir: machine.path("broker"), ports };
        let mut process = machine.start("broker.log", &broker.configure(&settings)?)?;

        let waited = machine.poll("the broker starts", || Ok(broker.is_ready() || !process.is_running()));
        waited.with_context(|| broker.log_tail())?;
        ensure!(process.is_running(), "the broker has ended:\n{}", broker.log_tail());
        Ok(Self { broker, _process: process })
    }

    /// The one that `EYRIE_QUEUE` names, if any.
    pub fn choose() -> Result<Option<Product>> {
        match std::env::var("EYRIE_QUEUE").as_deref() {
            Err(_) => Ok(None),
            Ok("kafka") => Ok(Some(Product::Kafka)),
            Ok("pulsar") => Ok(Some(Product::Pulsar)),
            Ok(other) => bail!("EYRIE_QUEUE must be kafka or pulsar, not {other}"),
        }
    }

    /// Kills it, runs a command, and starts it again.
    pub fn restart_after(self, machine: &Machine, command: &str) -> Result<Self> {
        let product = self.broker.product;
        drop(self);
        machine.run(command)?;
        Self::start(machine, product)
    }

    /// Makes Pulsar close its topics and their ledgers, as it does to balance its load. Kafka has no such thing.
    pub fn unload_topics(&self, machine: &Machine) -> Result<()> {
        match self.broker.product {
            Product::Kafka => Ok(()),
            Product::Pulsar => {
                let url = format!("{}/admin/v2/namespaces/public/default/unload", self.broker.admin_url());
                machine.run(&format!("curl -sf --noproxy '*' -X PUT {url}")).map(drop)
            }
        }
    }

    /// The content of the backup's setting `milvus.queue`.
    pub fn queue_setting(&self) -> String {
        let kind = match self.broker.product {
            Product::Kafka => "kafka",
            Product::Pulsar => "pulsar",
        };
        format!("type: {kind}, brokers: ['{}']", self.broker.address())
    }

    /// Milvus's settings, as variables.
    pub fn list_variables(&self) -> Vec<&'static str> {
        let address: &[&str] = match self.broker.product {
            Product::Kafka => &["MQ_TYPE=kafka", "KAFKA_BROKERLIST=127.0.0.1:9092"],
            Product::Pulsar => &["MQ_TYPE=pulsar", "PULSAR_ADDRESS=127.0.0.1", "PULSAR_WEBPORT=8080"],
        };
        [address, &CHANNEL_VARIABLES].concat()
    }
}
