//! Signs tokens. RSA signatures come from `ring`, which takes constant time; the timing of the JWT library's RSA code can
//! reveal the key to clients (RUSTSEC-2023-0071). Verification uses no secret.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use ring::rand::SystemRandom;
use ring::signature::{self, RsaEncoding, RsaKeyPair};
use serde::Serialize;

use super::KeyError;

/// Why no token was issued.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SignError {
    /// The text is etcd's.
    #[error("auth: token signing attempted with verify-only key")]
    VerifyOnly,
    #[error("auth: cannot sign a token: {0}")]
    Library(#[source] jsonwebtoken::errors::Error),
    #[error("auth: cannot sign a token: {0}")]
    Json(#[from] serde_json::Error),
    #[error("auth: cannot sign a token: the RSA key is inconsistent, or the system gives no random numbers")]
    Rsa,
}

/// A private key, with the code that signs with it.
pub(super) enum Signer {
    Ring(RsaKeyPair, &'static dyn RsaEncoding),
    /// All other algorithms.
    Library(EncodingKey),
}

impl Signer {
    pub(super) fn new(algorithm: Algorithm, key: EncodingKey) -> Result<Self, KeyError> {
        let padding: &'static dyn RsaEncoding = match algorithm {
            Algorithm::RS256 => &signature::RSA_PKCS1_SHA256,
            Algorithm::RS384 => &signature::RSA_PKCS1_SHA384,
            Algorithm::RS512 => &signature::RSA_PKCS1_SHA512,
            Algorithm::PS256 => &signature::RSA_PSS_SHA256,
            Algorithm::PS384 => &signature::RSA_PSS_SHA384,
            Algorithm::PS512 => &signature::RSA_PSS_SHA512,
            _ => return Ok(Self::Library(key)),
        };

        Ok(Self::Ring(RsaKeyPair::from_der(key.as_bytes()).map_err(KeyError::UnsafeRsa)?, padding))
    }

    /// The signed token.
    pub(super) fn sign(&self, header: &Header, claims: &impl Serialize) -> Result<String, SignError> {
        let (pair, padding) = match self {
            Self::Ring(pair, padding) => (pair, *padding),
            Self::Library(key) => return jsonwebtoken::encode(header, claims, key).map_err(SignError::Library),
        };

        let message = format!("{}.{}", encode_part(header)?, encode_part(claims)?);
        let mut signature = vec![0; pair.public().modulus_len()];
        pair.sign(padding, &SystemRandom::new(), message.as_bytes(), &mut signature).map_err(|_| SignError::Rsa)?;
        Ok(format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature)))
    }
}

fn encode_part(part: &impl Serialize) -> serde_json::Result<String> {
    serde_json::to_vec(part).map(|json| URL_SAFE_NO_PAD.encode(json))
}
