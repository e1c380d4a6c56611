//! A real Kafka or Pulsar for benchmarks.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use eyrie_test_support::brokers::{Broker, PULSAR_CHART_RETENTION, Product};

use super::ports::free_address;

/// Time for it to start.
const START_MAX: Duration = Duration::from_secs(180);

/// One node on free ports. It is killed on drop.
pub(super) struct BenchBroker {
    pub(super) broker: Broker,
    child: Child,
}

impl BenchBroker {
    /// Starts it with its files in `dir`.
    pub(super) fn start(product: Product, dir: &Path) -> Result<Self> {
        let ports = [free_address()?.port(), free_address()?.port(), free_address()?.port()];
        let broker = Broker { product, dir: dir.to_owned(), ports };
        let settings = match product {
            Product::Kafka => Vec::new(),
            Product::Pulsar => PULSAR_CHART_RETENTION.map(str::to_owned).to_vec(),
        };
        let command = format!("exec {}", broker.configure(&settings)?);
        let child = Command::new("sh").args(["-c", &command]).stdin(Stdio::null()).spawn()?;

        let (mut started, began) = (Self { broker, child }, Instant::now());
        while !started.broker.is_ready() {
            if began.elapsed() > START_MAX || started.child.try_wait()?.is_some() {
                bail!("the broker does not start:\n{}", started.broker.log_tail());
            }
            std::thread::sleep(Duration::from_millis(200));
        }
        Ok(started)
    }
}

impl Drop for BenchBroker {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
