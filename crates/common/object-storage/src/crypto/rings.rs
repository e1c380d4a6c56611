//! Key rings: identity files that are encrypted for other keys, so that those can read earlier files too.

use std::io::Read;
use std::sync::Arc;
use std::time::Instant;

use age::secrecy::ExposeSecret;
use age::x25519::Identity;
use async_recursion::async_recursion as boxed;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;

use super::payload::{Chunks, Payload};
use super::{Identities, Recipients};
use crate::Result;
use crate::limits::KEY_RINGS_KEPT_FOR;

/// Reads the encrypted rings.
type Source = dyn Fn() -> BoxFuture<'static, Result<Vec<Bytes>>> + Send + Sync;

/// The rings of one archive, and the private keys that they have given so far.
pub(super) struct Rings {
    source: Box<Source>,
    keys: Mutex<Arc<Vec<Identity>>>,
    /// Locked during a load, so that concurrent readers share it.
    loaded_at: tokio::sync::Mutex<Option<Instant>>,
}

impl Rings {
    pub(super) fn keys(&self) -> Arc<Vec<Identity>> {
        self.keys.lock().clone()
    }
}

impl Identities {
    /// These keys, with a source of key rings. It is called only when no key matches a file.
    #[must_use]
    pub fn with_rings(
        &self,
        source: impl Fn() -> BoxFuture<'static, Result<Vec<Bytes>>> + Send + Sync + 'static,
    ) -> Self {
        let rings =
            Rings { source: Box::new(source), keys: Mutex::default(), loaded_at: tokio::sync::Mutex::new(None) };
        Self { given: self.given.clone(), rings: Some(Arc::new(rings)) }
    }

    /// These keys, and those of all rings that they open, directly or through another ring. Other rings are ignored.
    #[must_use]
    pub fn with_keys_of(&self, rings: &[Bytes]) -> Self {
        let mut all = Self { given: self.given.clone(), rings: None };
        let mut closed: Vec<&Bytes> = rings.iter().collect();
        loop {
            let before = closed.len();
            closed.retain(|ring| {
                let Some(found) = all.open_ring(ring) else { return true };
                for key in found.given {
                    let secret = key.to_string();
                    if !all.given.iter().any(|known| known.to_string().expose_secret() == secret.expose_secret()) {
                        all.given.push(key);
                    }
                }
                false
            });
            if closed.len() == before {
                return all;
            }
        }
    }

    /// Creates a ring with the private keys of `holds`, encrypted for `to`. Returns it in Base64.
    ///
    /// # Errors
    /// [`ErrorKind::Encryption`](crate::ErrorKind::Encryption), also if there are no recipients.
    pub fn seal_ring(&self, holds: &[String], to: &Recipients) -> Result<String> {
        let mut chunks = Chunks::begin(to)?;
        for key in &self.given {
            let public = key.to_public().to_string();
            if holds.contains(&public) {
                chunks.push(format!("# public key: {public}\n").as_bytes());
                chunks.push(key.to_string().expose_secret().as_bytes());
                chunks.push(b"\n");
            }
        }
        Ok(STANDARD.encode(chunks.finish()))
    }

    /// Reads the rings again, unless that was just done.
    #[boxed]
    pub(super) async fn load_rings(&self) -> Result<()> {
        let Some(rings) = &self.rings else { return Ok(()) };
        let mut loaded_at = rings.loaded_at.lock().await;
        if loaded_at.is_none_or(|at| at.elapsed() >= KEY_RINGS_KEPT_FOR) {
            let files = (rings.source)().await?;
            let found = self.with_keys_of(&files).given.split_off(self.given.len());
            *rings.keys.lock() = Arc::new(found);
            *loaded_at = Some(Instant::now());
        }
        Ok(())
    }

    fn open_ring(&self, ring: &[u8]) -> Option<Self> {
        let mut text = String::new();
        Payload::open(ring, self).ok()?.read_to_string(&mut text).ok()?;
        Self::parse(&text).ok()
    }
}

/// The age file of a ring from [`Identities::seal_ring`]; `None` if the text is not Base64.
pub fn ring_file(ring: &str) -> Option<Bytes> {
    STANDARD.decode(ring).ok().map(Bytes::from)
}
