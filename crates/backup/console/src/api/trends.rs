//! RPO, stored size and growth over time.

use eyrie_basics::UnixMillis;
use serde_json::json;

use super::{Call, Json, RouteResult};
use crate::trends::Period;

pub(super) async fn trends(call: Call) -> RouteResult {
    let trends = &call.shared.trends;
    let now_ms = UnixMillis::now().0;
    let history = trends.history.lock();
    let period: Period = call.choice("period")?.unwrap_or_else(|| history.default_period(now_ms));
    let (from_ms, to_ms) = period.bounds_ms(now_ms);

    Ok(Json(json!({
        "period": period,
        "from_ms": from_ms,
        "to_ms": to_ms,
        "interval_ms": period.intervals().0,
        "intervals": history.intervals(period, now_ms),
        "not_saved": *trends.failure.lock(),
    })))
}
