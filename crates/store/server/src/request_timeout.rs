//! The header `grpc-timeout`, with which a client says how long it waits.

use std::time::Duration;

use http::HeaderMap;
use tonic::Status;

/// One year, so that adding a timeout to the clock cannot overflow.
const TIMEOUT_MAX: Duration = Duration::from_secs(365 * 86_400);

/// Parses a header like `Grpc-Timeout: 500m`.
pub(crate) fn read_timeout(headers: &HeaderMap) -> Result<Option<Duration>, Status> {
    let Some(value) = headers.get("grpc-timeout") else { return Ok(None) };
    let text = String::from_utf8_lossy(value.as_bytes());
    let wrong = || Status::invalid_argument(format!("invalid grpc-timeout: {text}"));
    let (digits, unit) = text.split_at_checked(text.len().saturating_sub(1)).ok_or_else(wrong)?;
    let amount: u64 = digits.parse().map_err(|_| wrong())?;
    let duration = match unit {
        "H" => Duration::from_secs(amount.saturating_mul(3600)),
        "M" => Duration::from_secs(amount.saturating_mul(60)),
        "S" => Duration::from_secs(amount),
        "m" => Duration::from_millis(amount),
        "u" => Duration::from_micros(amount),
        "n" => Duration::from_nanos(amount),
        _ => return Err(wrong()),
    };
    Ok(Some(duration.min(TIMEOUT_MAX)))
}
