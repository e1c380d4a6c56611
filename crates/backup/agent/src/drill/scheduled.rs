//! The drill that the agent's job and the console's button run.

use eyrie_archive::config::Config;
use eyrie_archive::{Error, ErrorKind, RequestedPoint, Result};
use eyrie_catalog::SourceLoss;
use eyrie_restore::render::{Operation, Renderer};
use eyrie_restore::whole::Invocation;

use super::DrillRequest;
use crate::assessment::limits_without_age;

impl DrillRequest {
    /// A drill with the settings of the section `agent`: of the latest point in time, or of the one before a large
    /// `loss`.
    ///
    /// # Errors
    /// The path of this program is unknown.
    pub fn scheduled(config: &Config, loss: Option<SourceLoss>) -> Result<Self> {
        let program = std::env::current_exe().map_err(|error| {
            Error::new(ErrorKind::Internal, format!("cannot find the path of the eyrie program: {error}"))
                .caused_by(error)
        })?;
        let scratch = config.agent.drill_scratch.clone().unwrap_or_else(|| config.temp_dir());
        let invocation = Invocation::new(config, Renderer::untyped(Operation::Drill, &[]));
        let loss = loss.filter(|loss| !invocation.accepts_loss && !loss.is_clean_up());

        Ok(Self {
            point: loss.as_ref().map(RequestedPoint::before).unwrap_or_default(),
            limits: limits_without_age(config),
            invocation,
            compare_with: config.milvus.is_some().then(|| config.clone()),
            command: config.agent.drill_command.clone(),
            ..Self::new(program, scratch)
        })
    }
}
