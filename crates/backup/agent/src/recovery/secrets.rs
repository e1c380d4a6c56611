//! Names together all secrets of a configuration that a recovery needs and cannot read.

use async_recursion::async_recursion as boxed;
use eyrie_archive::config::Config;
use eyrie_archive::secrets::list_secrets;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_object_storage::bucket::SecretSource;
use eyrie_object_storage::crypto::Identities;
use rustix::fs::{Access, AtFlags, CWD, accessat};
use rustix::io::Errno;

use super::signs_of_life::find_listener;

/// Checks the secrets of the archive, the store, the bucket and the queue. A rollback of plain processes needs none for a
/// stopped store.
///
/// # Errors
/// Several are missing. A single one is reported by the step that needs it.
#[boxed(?Send)]
pub async fn check_secrets(config: &Config, identities: &Identities, is_plain_rollback: bool) -> Result<()> {
    let mut needed = Config { milvus: config.milvus.clone(), archive: config.archive.clone(), ..Config::default() };
    if !is_plain_rollback || find_listener(config).await.is_some() {
        needed.source.clone_from(&config.source);
    }
    if let Some(section) = &mut needed.milvus {
        // a restore works without Milvus's API
        section.password = None;
    }

    let slots = list_secrets(&mut needed).into_iter().filter(|slot| is_missing(slot.source));
    let mut missing: Vec<String> = slots.map(|slot| format!("the {} ({})", slot.title, slot.source)).collect();
    let tls_key = needed.source.key_file.map(SecretSource::File).filter(is_missing);
    missing.extend(tls_key.map(|file| format!("the TLS key for etcd ({file})")));
    if identities.is_empty() && !config.recipients.is_empty() {
        missing.push("the private key of the archive (--identity FILE)".to_owned());
    }

    if missing.len() < 2 {
        return Ok(());
    }
    Err(Error::new(ErrorKind::Config, format!("the recovery needs {} secrets that cannot be read", missing.len()))
        .advise(format!("provide these secrets, and run this command again:\n    {}", missing.join("\n    "))))
}

/// Reads no file, since a pipe can be read only once.
fn is_missing(source: &SecretSource) -> bool {
    match source {
        SecretSource::File(path) => {
            matches!(
                accessat(CWD, path.as_path(), Access::READ_OK, AtFlags::EACCESS),
                Err(Errno::NOENT | Errno::ACCESS)
            )
        }
        SecretSource::Env(name) => std::env::var_os(name).is_none_or(|value| value.is_empty()),
        SecretSource::Given(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn one_refusal_names_the_missing_secrets_except_those_of_the_agent() {
        let unset = |name: &str| Some(SecretSource::Env(format!("UNSET_{name}")));
        let mut config = Config::default();
        config.archive.secret_key = unset("ARCHIVE");
        config.source.password = unset("STORE");
        config.console.admin_token = unset("CONSOLE");
        config.recipients.push("age1".to_owned());

        for is_plain_rollback in [false, true] {
            let error = check_secrets(&config, &Identities::default(), is_plain_rollback).await.unwrap_err();
            let named = ["UNSET_ARCHIVE", "--identity", "UNSET_STORE", "UNSET_CONSOLE"]
                .map(|word| error.next_step(eyrie_text::ArchiveFlags::NONE).contains(word));
            assert_eq!(named, [true, true, !is_plain_rollback, false], "{error}");
        }
    }
}
