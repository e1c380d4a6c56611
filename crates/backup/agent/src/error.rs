//! The error of the agent's own work.

use eyrie_archive::Error;
use eyrie_archive::findings::Remedy;

/// Why a job, a drill, a notification or a check of a recovery has failed. It is shown as a part of a longer message.
#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    /// An operation on the archive, the store or a bucket has failed. It is shown with its advice.
    #[error(transparent)]
    Operation(#[from] Error),
    /// A check could not read one of them. It is shown without advice.
    #[error("{}", .0.what())]
    Unreadable(#[source] Error),
    /// A request to Milvus has failed.
    #[error("{}", .0.what())]
    Milvus(#[from] eyrie_milvus_logical::Error),
    /// A process, a socket, a key or a logical backup has failed.
    #[error(transparent)]
    Other(Box<dyn std::error::Error + Send + Sync>),
    /// A setting is missing or invalid.
    #[error("{0}")]
    Config(String),
    /// A check has found something else than it expected.
    #[error("{0}")]
    Mismatch(String),
    /// Milvus or the receiver of a notification has rejected a request.
    #[error("{0}")]
    Rejected(String),
    /// The work has stopped, or has reached its time limit, without a result.
    #[error("{0}")]
    Unfinished(String),
    /// One step has failed.
    #[error("{what}: {source}")]
    Step {
        /// What has failed.
        what: String,
        /// Why.
        source: Box<AgentError>,
    },
}

impl AgentError {
    pub(crate) fn other(source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self::Other(source.into())
    }

    /// What has failed, and the advice if there is any.
    pub(crate) fn split(&self) -> (String, Option<Remedy>) {
        match self {
            Self::Operation(error) => (error.what(), Some(error.remedy())),
            Self::Step { what, source } => {
                let (cause, remedy) = source.split();
                (format!("{what}: {cause}"), remedy)
            }
            other => (other.to_string(), None),
        }
    }

    /// Prepends what has failed, without a final colon.
    pub(crate) fn context(self, what: impl Into<String>) -> Self {
        Self::Step { what: what.into(), source: Box::new(self) }
    }
}
