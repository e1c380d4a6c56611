//! Proves that the parts which a recovery has stopped are those that the agent's configuration leads to.

use eyrie_archive::Result;
use eyrie_archive::config::Config;
use eyrie_deployment::recover::Part;
use eyrie_restore::live::{ApiState, RunningMilvus};
use tokio::time::timeout;

use super::live::connect;
use super::worker::invalid;
use crate::limits::RECOVERY_SILENCE_LIMIT;

/// Whether Milvus's API responds, be it with a refusal.
pub(super) async fn does_milvus_respond(config: &Config) -> bool {
    let Some(section) = &config.milvus else { return false };
    let state = timeout(RECOVERY_SILENCE_LIMIT, RunningMilvus(section).check_api()).await;
    matches!(state, Ok(ApiState::Ready | ApiState::Denied(_)))
}

/// Fails if one of these parts responds. A connection proves nothing, since a proxy may accept it.
pub(super) async fn prove_stopped(config: &Config, parts: &[Part]) -> Result<()> {
    let does_milvus_respond = async { parts.contains(&Part::Milvus) && does_milvus_respond(config).await };
    let does_store_respond = async {
        parts.contains(&Part::Store) && matches!(timeout(RECOVERY_SILENCE_LIMIT, connect(config)).await, Ok(Ok(_)))
    };

    let (name, address) = match tokio::join!(does_milvus_respond, does_store_respond) {
        (true, _) => ("Milvus", config.milvus.as_ref().and_then(|section| section.address.clone()).unwrap_or_default()),
        (_, true) => ("etcd", config.source.endpoints.join(",")),
        (false, false) => return Ok(()),
    };
    Err(invalid(format!("{name} was stopped, but still responds at {address}, so this step has written nothing"))
        .advise(
            "find out what serves that address, and stop it if it belongs to this Milvus. Then run this command again",
        ))
}
