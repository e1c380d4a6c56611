//! Who may use the API.
//!
//! Tokens travel only in the header `Authorization`, which a browser never adds by itself, and never lets another site
//! set without a permission that this server does not give.

use std::path::{Path, PathBuf};

use axum::http::request::Parts;
use axum::http::{StatusCode, Uri};
use eyrie_agent::ConnectionEnds;
use eyrie_api::sites::{Sites, is_loopback};
use eyrie_archive::config::Config;
use eyrie_archive::{Error, ErrorKind, Result, pin};
use eyrie_catalog::Sha256;
use eyrie_disk::atomic;
use eyrie_object_storage::bucket::SecretSource;
use eyrie_object_storage::ids;
use serde::Serialize;

use crate::api::Problem;
use crate::limits::{TOKEN_LEN_MIN, WRONG_TOKEN_DELAY};

/// The name of the file with a generated admin token, in the state directory.
pub const TOKEN_FILE: &str = "console-token";

/// What a client may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Role {
    Reader,
    Admin,
}

/// The rules of one console.
pub(crate) struct Access {
    /// Hashes, so that the time of a comparison says nothing about a token.
    tokens: Vec<(Sha256, Role)>,
    /// Whether this process's user and root may read without a token.
    is_open: bool,
}

impl Access {
    /// Reads the tokens. Without any, it generates an admin token, and returns its file.
    pub(crate) fn new(config: &Config) -> Result<(Self, Option<PathBuf>)> {
        let section = &config.console;
        let is_local = section.address().ip().is_loopback();
        let mut file = None;
        if section.admin_token.is_none() && section.read_token.is_none() {
            if !is_local {
                let cause = format!("the console on {} would be open to other hosts", section.address());
                return Err(Error::new(ErrorKind::Config, cause)
                    .advise("set `console.read-token` or `console.admin-token` to `!file PATH` or `!env NAME`"));
            }
            // without a writable state directory, there is no admin
            file = Some(pin::state_folder(config.state.as_deref()).join(TOKEN_FILE)).filter(|path| generate(path));
        }
        let admin = section.admin_token.clone().or(file.clone().map(SecretSource::File));
        let mut tokens = Vec::new();
        for (source, role) in [(&admin, Role::Admin), (&section.read_token, Role::Reader)] {
            tokens.extend(source.as_ref().map(hash_of).transpose()?.map(|hash| (hash, role)));
        }
        // what a password or a private key protects must not become readable without a secret
        let is_protected =
            config.source.user.is_some() || config.source.cert_file.is_some() || section.identity.is_some();
        Ok((Self { tokens, is_open: is_local && section.read_token.is_none() && !is_protected }, file))
    }

    pub(crate) async fn check(&self, request: &Parts) -> Result<Role, Problem> {
        let Parts { method, headers, extensions, .. } = request;
        let is_of_own_user = || extensions.get::<ConnectionEnds>().is_some_and(|ends| ends.is_of_own_user());
        let header = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or_default());
        let host = header("host").unwrap_or_default();
        if Sites::SameOrigin.check(&Uri::default(), headers).is_err() {
            return Err(Problem::new(
                StatusCode::FORBIDDEN,
                "requests from other sites are rejected",
                "open the console's address directly in the browser",
            ));
        }
        let next = &format!(
            "sign in with the value of `console.read-token` or `console.admin-token`. If neither is set, use the token \
             in the file {TOKEN_FILE}; Eyrie prints that file's path when it starts"
        );
        let role = match header("authorization") {
            // another name may be one that a foreign site has pointed to this host
            None if self.is_open && is_loopback(host) && is_of_own_user() => Role::Reader,
            None => return Err(Problem::new(StatusCode::UNAUTHORIZED, "a token is required", next)),
            Some(value) => {
                let hash = Sha256::of(value.strip_prefix("Bearer ").unwrap_or_default().as_bytes());
                let Some((_, role)) = self.tokens.iter().find(|(known, _)| *known == hash) else {
                    tokio::time::sleep(WRONG_TOKEN_DELAY).await;
                    return Err(Problem::new(StatusCode::UNAUTHORIZED, "the token is wrong", next));
                };
                *role
            }
        };
        if !method.is_safe() && role != Role::Admin {
            return Err(Problem::new(
                StatusCode::FORBIDDEN,
                "this request needs the admin token",
                "sign in with the admin token",
            ));
        }
        Ok(role)
    }
}

/// Writes a random token unless the file exists. Returns whether it exists then.
fn generate(path: &Path) -> bool {
    let write = |()| atomic::write(path, format!("{}\n", ids::random_hex(16)).as_bytes());
    path.exists() || atomic::create_dir(atomic::parent_of(path)).and_then(write).is_ok()
}

fn hash_of(source: &SecretSource) -> Result<Sha256> {
    let token = source.resolve()?;
    if token.reveal().len() < TOKEN_LEN_MIN || !token.reveal().bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        let cause = format!("the console's token ({source}) must have at least {TOKEN_LEN_MIN} characters, all ASCII");
        return Err(Error::new(ErrorKind::Config, cause).advise("generate a token with `openssl rand -hex 16`"));
    }
    Ok(Sha256::of(token.reveal().as_bytes()))
}
