//! Errors of calls, in the two formats of etcd's client.

use std::sync::Arc;

use tonic::{Code, Status};

use super::{ConnectError, root_cause};

/// Why a call has no response.
#[derive(Clone, Debug)]
pub enum CallError {
    /// The deadline passed. Has the last connection error if that was the cause.
    Deadline(Option<Arc<Disconnection>>),
    /// The server returned an error.
    Status(Status),
    /// The connection broke before the response arrived; the server may have processed the request.
    Broken(Arc<Disconnection>),
    /// The request could not be sent (invalid certificate or address).
    Local(String),
}

/// Why there is no connection.
#[derive(Debug, PartialEq, Eq)]
pub struct Disconnection {
    /// In the words of etcd's Go client.
    pub wire_text: String,
    /// In plain words.
    pub plain: String,
    /// Whether nothing listens at the address.
    pub is_refused: bool,
}

impl Disconnection {
    /// A failed attempt to connect.
    pub(super) fn of_dial(error: &ConnectError) -> Arc<Self> {
        let wire_text = format!("connection error: desc = \"transport: {error}\"");
        Arc::new(Self { wire_text, plain: error.plain_cause(), is_refused: error.is_refused() })
    }

    /// A connection that has ended. Go says `EOF` if the server has closed it.
    fn of_end(cause: &(dyn std::error::Error + 'static)) -> Arc<Self> {
        let dial = ConnectError::find_in(cause);
        let (text, plain) = match cause.to_string() {
            text if text.contains("broken pipe") || text.contains("unexpected end of file") => {
                ("EOF".to_owned(), "the server closed the connection".to_owned())
            }
            text => (text.clone(), dial.map_or(text, ConnectError::plain_cause)),
        };
        let is_refused = dial.is_some_and(ConnectError::is_refused);
        Arc::new(Self { wire_text: format!("error reading from server: {text}"), plain, is_refused })
    }
}

impl CallError {
    /// A stream that has ended, for this cause.
    pub fn broken(cause: impl Into<String>) -> Self {
        let plain = cause.into();
        Self::Broken(Arc::new(Disconnection { wire_text: plain.clone(), plain, is_refused: false }))
    }

    /// Why there is no connection, if that is the cause.
    pub fn disconnection(&self) -> Option<&Disconnection> {
        match self {
            CallError::Deadline(Some(cause)) | CallError::Broken(cause) => Some(cause),
            CallError::Deadline(None) | CallError::Status(_) | CallError::Local(_) => None,
        }
    }

    /// The server's status code, if it returned one.
    pub fn code(&self) -> Option<Code> {
        match self {
            CallError::Status(status) => Some(status.code()),
            CallError::Broken(_) => Some(Code::Unavailable),
            CallError::Deadline(_) | CallError::Local(_) => None,
        }
    }

    /// Whether the server rejected an expired or unknown auth token. It did not process the request.
    pub fn is_old_login(&self) -> bool {
        let words = self.message();
        self.code() == Some(Code::Unauthenticated) && words.starts_with("etcdserver: invalid auth token")
            || self.is_old_revision_of_users()
    }

    /// Whether users or roles have changed since the request was authenticated. The server did not process it.
    pub(super) fn is_old_revision_of_users(&self) -> bool {
        self.code() == Some(Code::InvalidArgument) && self.message() == "etcdserver: revision of auth store is old"
    }

    /// Whether a learner rejected the request. Only voting members serve most requests.
    pub fn is_from_learner(&self) -> bool {
        self.message() == "etcdserver: rpc not supported for learner"
    }

    /// The server's error message, if it returned one.
    pub fn message(&self) -> &str {
        match self {
            CallError::Status(status) => status.message(),
            CallError::Deadline(_) => "context deadline exceeded",
            CallError::Broken(cause) => &cause.wire_text,
            CallError::Local(text) => text,
        }
    }

    /// The error in log format: `rpc error: code = … desc = …`.
    pub fn wire_text(&self) -> String {
        match self {
            CallError::Deadline(Some(last_error)) => {
                format!(
                    "rpc error: code = DeadlineExceeded desc = latest balancer error: last connection error: {}",
                    last_error.wire_text
                )
            }
            CallError::Deadline(None) => "rpc error: code = DeadlineExceeded desc = context deadline exceeded".into(),
            CallError::Status(status) => {
                format!("rpc error: code = {} desc = {}", code_name(status.code()), status.message())
            }
            CallError::Broken(cause) => format!("rpc error: code = Unavailable desc = {}", cause.wire_text),
            CallError::Local(text) => text.clone(),
        }
    }

    /// The error for users: etcd's errors without a code, others with it.
    pub fn text(&self) -> String {
        match self {
            CallError::Deadline(_) => "context deadline exceeded".into(),
            CallError::Status(status) if status.message().starts_with("etcdserver: ") => status.message().into(),
            CallError::Status(_) | CallError::Broken(_) => self.wire_text(),
            CallError::Local(text) => text.clone(),
        }
    }

    /// A warning for users that the request may have been processed, to consider before a retry.
    pub fn note(&self) -> Option<&'static str> {
        match self {
            CallError::Broken(_) => Some(
                "The connection ended before the server responded: the change may or may not have been made. Check the \
                 data before you repeat the command. (If the server requires TLS, use https:// or --cacert.)",
            ),
            CallError::Status(status) if status.message().starts_with("etcdserver: request timed out") => Some(
                "The request timed out on the server: the change may still be made. Check the data before you repeat \
                 the command. If this happens again, check the server's disk and log.",
            ),
            _ => None,
        }
    }
}

impl From<Status> for CallError {
    /// A status with a source was created locally by a failed connection; any other came from the server.
    fn from(status: Status) -> CallError {
        match std::error::Error::source(&status).map(root_cause) {
            Some(cause) => CallError::Broken(Disconnection::of_end(cause)),
            None => CallError::Status(status),
        }
    }
}

/// The name of a gRPC code, as Go prints it.
fn code_name(code: Code) -> String {
    match code {
        Code::Ok => "OK".into(),
        Code::Cancelled => "Canceled".into(),
        other => format!("{other:?}"),
    }
}
