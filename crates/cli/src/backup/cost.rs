//! The estimate of requests and storage per month, for `show`.

use eyrie_archive::Catalog;
use eyrie_backup::limits::REQUESTS_POLL_EVERY;
use eyrie_backup::maintenance::requests::is_backup_running;
use eyrie_backup::wording::duration_at_least;
use eyrie_text::byte_size;
use serde_json::{Value, json};

const MONTH_SECS: u64 = 30 * 24 * 3600;

pub(super) fn machine(catalog: &Catalog) -> Value {
    json!({
        "stored_bytes": catalog.stored_bytes(), "per_month": catalog.monthly_traffic(),
        "listings_per_month": count_listings(catalog),
    })
}

pub(super) fn text(catalog: &Catalog) -> String {
    let page = format!("\nThe archive stores {} of data.\n", byte_size(catalog.stored_bytes()));
    let Some(traffic) = catalog.monthly_traffic() else {
        return page + "It has too few records after its first backup for an estimate of a month.\n";
    };

    page + &format!(
        "At the rate of the last {}, a month has\n  about {} PUT and {} LIST requests, without those of verification and \
         retention\n  about {} of new data, before retention deletes any\n",
        duration_at_least(traffic.measured_ms),
        traffic.writes,
        count_listings(catalog),
        byte_size(traffic.added_bytes)
    )
}

/// Stores charge as much for a listing as for a PUT.
fn count_listings(catalog: &Catalog) -> u64 {
    if is_backup_running(catalog) { MONTH_SECS / REQUESTS_POLL_EVERY.as_secs() } else { 0 }
}
