//! The context of a command: its arguments and, on demand, a client and a printer.

use std::sync::Arc;
use std::time::Duration;

use eyrie_api::client::{Address, CallError, Client, Config, Deadline, User};
use eyrie_tls::{Tls, TlsFiles};
use tokio::time::Instant;
use tonic::metadata::AsciiMetadataValue;

use crate::cli::{CommandPath, Parsed};
use crate::commands::{password, watch_args};
use crate::exit::{self, Failure};
use crate::print::{self, Columns, Format, Printer};
use crate::tree::Run;
use crate::zaplog::Logger;
use crate::{Local, globals};

/// An invocation of the program.
pub(crate) struct Context {
    /// The name of the invoked program.
    pub(crate) program: String,
    /// Parsed arguments and flags.
    pub(crate) parsed: Parsed,
    /// Runs `etcdutl`; see [`Local`].
    pub(crate) local: Local,
    /// The selected command.
    pub(crate) path: CommandPath<Run>,
}

/// A connection to the cluster, with the settings for output and timeouts.
pub(crate) struct Link {
    pub(crate) client: Arc<Client>,
    /// Prints the responses.
    pub(crate) printer: Box<dyn Printer>,
    timeout: Duration,
}

impl Link {
    /// The deadline for a request that starts now, from the command timeout.
    pub(crate) fn deadline(&self) -> Deadline {
        Some(Instant::now() + self.timeout)
    }
}

impl Context {
    /// Checks the number of positional arguments.
    ///
    /// # Errors
    /// There is another number of them; `usage` is the message.
    pub(crate) fn require_args(&self, count: usize, usage: &str) -> Result<(), Failure> {
        if self.parsed.args.len() == count { Ok(()) } else { Err(Failure::args(usage)) }
    }

    /// The only positional argument.
    ///
    /// # Errors
    /// As for [`Context::require_args`].
    pub(crate) fn only_arg(&self, usage: &str) -> Result<String, Failure> {
        self.require_args(1, usage).map(|()| self.parsed.arg(0))
    }

    /// Reads the environment, then creates a client and a printer.
    ///
    /// # Errors
    /// Invalid flags, an unknown format, or failed authentication.
    pub(crate) async fn connect(&mut self) -> Result<Link, Failure> {
        let config = self.config(Logger::ClientDefault)?;
        self.connect_with(config).await
    }

    /// Like [`Context::connect`], with a modified configuration.
    ///
    /// # Errors
    /// An unknown format, or failed authentication.
    pub(crate) async fn connect_with(&mut self, config: Config) -> Result<Link, Failure> {
        let printer = self.printer()?;
        if config.endpoints.is_empty() {
            return Err(Failure::new(exit::BAD_CONNECTION, "etcdclient: no available endpoints"));
        }
        let client = Client::new(config).await.map_err(refused)?;
        Ok(Link { client: Arc::new(client), printer, timeout: self.parsed.duration("command-timeout") })
    }

    /// The printer for the requested format.
    ///
    /// # Errors
    /// The format or the choice of columns is not supported.
    pub(crate) fn printer(&self) -> Result<Box<dyn Printer>, Failure> {
        Ok(print::printer(Format::of(&self.parsed)?, self.parsed.bool("hex"), Columns::from_environment()?))
    }

    /// Reads the client configuration from the environment and the flags.
    ///
    /// # Errors
    /// Invalid flags.
    pub(crate) fn config(&mut self, logger: Logger) -> Result<Config, Failure> {
        let expected = match self.path.command().name {
            "watch" => watch_args::VARIABLES.as_slice(),
            _ => &[],
        };
        globals::read_environment(&mut self.parsed, &self.path.inherited(), expected)?;
        let parsed = &self.parsed;
        let domain = parsed.text("discovery-srv");
        if !domain.is_empty() {
            return Err(Failure::error(format!(
                "--discovery-srv {domain}: DNS discovery is not supported; list the servers with --endpoints=host:port,host:port"
            )));
        }
        for name in ["cert", "key", "cacert"] {
            if parsed.changed(name) && parsed.bytes(name).is_empty() {
                return Err(Failure::args(format!("empty string is passed to --{name} option")));
            }
        }
        let endpoints: Vec<String> =
            parsed.list("endpoints").iter().flat_map(|typed| eyrie_text::list(typed)).collect();
        if let Some((typed, right)) = endpoints.iter().find_map(|typed| Some((typed, eyrie_text::bracketed(typed)?))) {
            return Err(Failure::args(format!("--endpoints: {typed}: an IPv6 address must be in brackets: {right}")));
        }
        let tls = Tls::read(&TlsFiles {
            cacert: parsed.text("cacert"),
            cert: parsed.text("cert"),
            key: parsed.text("key"),
            insecure_transport: parsed.bool("insecure-transport"),
            insecure_skip_verify: parsed.bool("insecure-skip-tls-verify"),
        })
        .map_err(Failure::args)?;
        let token = token(parsed)?;
        let user =
            if token.is_some() { None } else { user(&parsed.text("user"), &parsed.text("password"), "Password: ")? };
        // As in etcdctl, 0 means the default.
        let limit = |name: &str| usize::try_from(parsed.int(name)).ok().filter(|bytes| *bytes > 0);
        Ok(Config {
            endpoints: endpoints.into_iter().map(Address::new).collect(),
            dial_timeout: parsed.duration("dial-timeout"),
            keepalive_time: parsed.duration("keepalive-time"),
            keepalive_timeout: parsed.duration("keepalive-timeout"),
            tls,
            user,
            token,
            request_bytes_max: limit("max-request-bytes"),
            reply_bytes_max: limit("max-recv-bytes").unwrap_or(usize::MAX),
            report: logger.report(),
        })
    }
}

/// The token of `--auth-jwt-token`.
///
/// # Errors
/// It has characters that no token has, such as a line break.
fn token(parsed: &Parsed) -> Result<Option<AsciiMetadataValue>, Failure> {
    let text = parsed.text("auth-jwt-token");
    if text.is_empty() {
        return Ok(None);
    }
    let mut token = AsciiMetadataValue::try_from(text.as_str()).map_err(|_| {
        Failure::args("--auth-jwt-token is not a token: it has a line break or another special character")
    })?;
    token.set_sensitive(true);
    Ok(Some(token))
}

/// Splits `name[:password]`; prompts for the password on the terminal if it is not given.
///
/// # Errors
/// The password can't be read.
pub(crate) fn user(user: &str, password: &str, prompt: &str) -> Result<Option<User>, Failure> {
    if user.is_empty() {
        return Ok(None);
    }
    if !password.is_empty() {
        return Ok(Some(User { name: user.to_owned(), password: password.to_owned() }));
    }
    Ok(Some(match user.split_once(':') {
        Some((name, password)) => User { name: name.to_owned(), password: password.to_owned() },
        None => User {
            name: user.to_owned(),
            password: password::ask(prompt).map_err(|error| Failure::error(error.to_string()))?,
        },
    }))
}

fn refused(error: CallError) -> Failure {
    Failure::new(exit::BAD_CONNECTION, error.text())
}
