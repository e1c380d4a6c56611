//! The requests, traffic and storage of a month, for `show`.

use eyrie_archive::Archive;
use eyrie_archive::config::Config;
use eyrie_archive::wording::duration_at_least;
use eyrie_basics::UnixMillis;
use eyrie_capture::maintenance::cost::{BucketCost, monthly_costs, polls_per_month};
use eyrie_capture::maintenance::traffic::{MILVUS, MeasuredTraffic};
use eyrie_catalog::Catalog;
use eyrie_object_storage::bucket::Traffic;
use eyrie_text::byte_size;
use serde_json::{Value, json};

/// The cost of an archive and of the buckets beside it.
pub(super) struct Cost<'a> {
    catalog: &'a Catalog,
    measured: MeasuredTraffic,
    buckets: Vec<BucketCost>,
}

impl<'a> Cost<'a> {
    pub(super) async fn read(config: &Config, archive: &Archive, catalog: &'a Catalog) -> Self {
        let measured = MeasuredTraffic::read(archive).await.unwrap_or_else(|error| {
            eprintln!("warning: the monthly requests are only estimated: {}", error.what());
            MeasuredTraffic::default()
        });
        Self { catalog, buckets: monthly_costs(config, catalog, &measured), measured }
    }

    pub(super) fn machine(&self) -> Value {
        let measured_ms = self.measured.measured_ms();
        json!({
            "stored_bytes": self.catalog.stored_bytes(), "per_month": self.catalog.monthly_traffic(),
            "listings_per_month": polls_per_month(self.catalog), "buckets": self.buckets,
            "measured_ms": measured_ms, "measured_until_ms": (measured_ms > 0).then_some(self.measured.until_ms),
        })
    }

    pub(super) fn text(&self) -> String {
        let mut page = format!("\nThe archive stores {} of data.\n", byte_size(self.catalog.stored_bytes()));
        page += &match self.catalog.monthly_traffic() {
            Some(traffic) => format!(
                "At the rate of the last {}, the archive grows by about {} per month, before retention deletes any \
                 data.\n",
                duration_at_least(traffic.measured_ms),
                byte_size(traffic.added_bytes)
            ),
            None => {
                "The archive has too few records since its first backup to estimate the monthly growth.\n".to_owned()
            }
        };

        page += "Requests and traffic per month:\n";
        page.extend(self.buckets.iter().map(describe_bucket));
        if self.measured.measured_ms() > 0 {
            page += &format!(
                "Measured for {}, until {}. The numbers include the backup's polling, jobs and replicas.\n",
                duration_at_least(self.measured.measured_ms()),
                UnixMillis(self.measured.until_ms).to_readable()
            );
        }
        if self.buckets.iter().any(|bucket| !bucket.is_measured) {
            page += "Estimates omit most reads and the requests of jobs. The agent measures the actual numbers within \
                     an hour of its first backup.\n";
        }
        page
    }
}

fn describe_bucket(bucket: &BucketCost) -> String {
    let name = if bucket.name == MILVUS { "Milvus's bucket" } else { bucket.name.as_str() };
    let mut lines = match &bucket.backup {
        Some(traffic) if bucket.is_measured => format!("  {name} (measured): {}\n", describe_traffic(traffic)),
        Some(traffic) => format!("  {name} (estimated): {}\n", describe_traffic(traffic)),
        None => format!("  {name}: not known yet\n"),
    };
    if let Some(Traffic { reads, received_bytes, .. }) = bucket.verification {
        let downloaded = byte_size(received_bytes);
        lines += &format!("    plus verification (on the agent's schedule): {reads} GET; {downloaded} downloaded\n");
    }
    lines
}

fn describe_traffic(traffic: &Traffic) -> String {
    let Traffic { writes, listings, reads, deletes, sent_bytes, received_bytes } = *traffic;
    let sent = byte_size(sent_bytes);
    let received = byte_size(received_bytes);
    format!(
        "{writes} PUT, {listings} LIST, {reads} GET or HEAD, {deletes} DELETE; {sent} uploaded, {received} downloaded"
    )
}
