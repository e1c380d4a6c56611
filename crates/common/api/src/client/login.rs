//! Authentication: exchanges a user name and password for a token.

use tokio::time::Instant;
use tonic::metadata::AsciiMetadataValue;

use super::{CallError, Client, User};
use crate::etcdserverpb::{AuthenticateRequest, AuthenticateResponse};
use crate::unary::{Call, decode};

/// The server's error if authentication is disabled; then no token is needed.
const NOT_ENABLED: &str = "etcdserver: authentication is not enabled";

/// Requests a token for the configured user. `None` if no user is configured or authentication is disabled.
pub(super) async fn token(client: &Client) -> Result<Option<AsciiMetadataValue>, CallError> {
    let Some(User { name, password }) =
        client.config.user.clone().filter(|user| !user.name.is_empty() && !user.password.is_empty())
    else {
        return Ok(None);
    };
    let limit = client.config.dial_timeout;
    let deadline = (!limit.is_zero()).then(|| Instant::now() + limit);
    let request = AuthenticateRequest { name, password };
    let reply = client.attempt(deadline, Call::new(request)).await.inspect_err(|error| client.failed(0, error));
    match reply.and_then(|reply| Ok(decode::<AuthenticateResponse>(reply)?)) {
        Ok(reply) => AsciiMetadataValue::try_from(reply.token).map(Some).map_err(|_| {
            CallError::Local(
                "the server's authentication token is not printable; check that the endpoint is etcd".into(),
            )
        }),
        Err(error) if error.message() == NOT_ENABLED => Ok(None),
        Err(error) => Err(error),
    }
}
