//! Signs and verifies JSON Web Tokens. Members keep no record of them; `claims` decides what a valid one permits.

mod signer;

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use eyrie_state::AuthRevision;
use eyrie_text::ReadError;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation};
use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};

use self::signer::{SignError, Signer};
use super::claims::Claims;
use crate::config::auth::JwtSettings;

/// The claims as JSON. Other issuers may write numbers with a fraction, which etcd accepts.
#[derive(Debug, Serialize, Deserialize)]
struct Payload {
    username: String,
    revision: serde_json::Number,
    /// Seconds since 1970. Tokens without it are rejected.
    exp: serde_json::Number,
    #[serde(default)]
    eyrie_password_tag: Option<String>,
}

/// Why the settings of `--auth-token=jwt` cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KeyError {
    #[error("sign-method={method} is not supported; choose one of {supported}")]
    UnknownMethod { method: String, supported: String },
    #[error("set priv-key=FILE, or pub-key=FILE to only verify tokens")]
    NoKey,
    #[error("cannot read the key {}: {source}", .file.display())]
    Unreadable { file: PathBuf, source: ReadError },
    #[error(
        "the RSA key cannot be used in constant time ({0}), so clients could compute it. Replace priv-key and pub-key on \
         all members with a key of 2048, 3072 or 4096 bits: openssl genrsa -out FILE 2048"
    )]
    UnsafeRsa(ring::error::KeyRejected),
    #[error("the secret file is empty")]
    EmptySecret,
    #[error("priv-key is not a private key in PEM format: {0}")]
    NotPem(#[source] rustls_pki_types::pem::Error),
    #[error("cannot read priv-key: {0}")]
    InvalidEdwards(#[from] rcgen::Error),
    #[error("{option} is not a key for {algorithm:?}: {source}")]
    WrongAlgorithm { option: &'static str, algorithm: Algorithm, source: jsonwebtoken::errors::Error },
    #[error("priv-key does not contain the public key: set pub-key=FILE too")]
    NoPublicKey,
    #[error("priv-key and pub-key do not match")]
    Mismatch,
    #[error(transparent)]
    Sign(#[from] SignError),
}

/// Issues and verifies tokens.
pub(crate) struct Jwt {
    header: Header,
    sign: Option<Signer>,
    verify: DecodingKey,
    validation: Validation,
    ttl: Duration,
}

impl std::fmt::Debug for Jwt {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Jwt").field("algorithm", &self.header.alg).finish_non_exhaustive()
    }
}

impl Jwt {
    /// Reads the keys.
    ///
    /// # Errors
    /// What is wrong with the keys, and what is required.
    pub(crate) fn open(settings: &JwtSettings) -> Result<Self, KeyError> {
        let algorithm = algorithm(&settings.method)?;
        let read = |path| read(path, algorithm);
        let private = settings.private_key.as_deref().map(read).transpose()?;
        let public = settings.public_key.as_deref().map(read).transpose()?;
        let sign = private.as_deref().map(|key| signing_key(algorithm, key)).transpose()?;
        let sign = sign.map(|key| Signer::new(algorithm, key)).transpose()?;
        let verify = match (&public, &private) {
            // As in etcd, a shared secret is always that of priv-key.
            (_, Some(key)) if matches!(family(algorithm), Family::Secret) => public_part(algorithm, key)?,
            (Some(key), _) => verifying_key(algorithm, key)?,
            (None, Some(key)) => public_part(algorithm, key)?,
            (None, None) => return Err(KeyError::NoKey),
        };
        // Only the configured algorithm is accepted, whatever the token's header says; no leeway for expired tokens.
        let mut validation = Validation::new(algorithm);
        validation.leeway = 0;
        validation.validate_nbf = true;
        validation.validate_aud = false;
        let jwt = Self { header: Header::new(algorithm), sign, verify, validation, ttl: settings.ttl };
        if jwt.sign.is_some() {
            let token = jwt.sign("probe", AuthRevision(1), String::new())?;
            if settings.ttl >= Duration::from_secs(2) && jwt.verify(&token).is_none() {
                return Err(KeyError::Mismatch);
            }
        }
        Ok(jwt)
    }

    /// Issues a token.
    ///
    /// # Errors
    /// etcd's error text when there is no key to sign with.
    pub(crate) fn sign(
        &self,
        username: &str,
        revision: AuthRevision,
        password_tag: String,
    ) -> Result<String, SignError> {
        let signer = self.sign.as_ref().ok_or(SignError::VerifyOnly)?;
        let expires = SystemTime::now() + self.ttl;
        let exp = expires.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
        let claims = Payload {
            username: username.to_owned(),
            revision: revision.0.into(),
            exp: exp.into(),
            eyrie_password_tag: Some(password_tag),
        };
        signer.sign(&self.header, &claims)
    }

    /// The claims, if the signature is valid and the token has not expired.
    pub(crate) fn verify(&self, token: &str) -> Option<Claims> {
        let payload = jsonwebtoken::decode::<Payload>(token, &self.verify, &self.validation).ok()?.claims;
        let integer = |number: &serde_json::Number| number.as_u64().or(number.as_f64().map(|number| number as u64));
        Some(Claims {
            user: payload.username.into(),
            revision: AuthRevision(integer(&payload.revision)?),
            expires_secs: integer(&payload.exp)?,
            password_tag: payload.eyrie_password_tag,
        })
    }
}

fn algorithm(method: &str) -> Result<Algorithm, KeyError> {
    let known =
        ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "HS256", "HS384", "HS512", "EdDSA"];
    let found = if known.contains(&method) { method.parse().ok() } else { None };
    found.ok_or_else(|| KeyError::UnknownMethod { method: method.to_owned(), supported: known.join(", ") })
}

/// Reads a key file. A shared secret is the file's exact bytes, as in etcd; all other keys are PEM.
fn read(path: &Path, algorithm: Algorithm) -> Result<Vec<u8>, KeyError> {
    let wrong = |source| KeyError::Unreadable { file: path.into(), source };
    match family(algorithm) {
        Family::Secret => std::fs::read(path).map_err(ReadError::Io).map_err(wrong),
        _ => eyrie_text::read_pem(path).map_err(wrong),
    }
}

enum Family {
    Secret,
    Rsa,
    Elliptic,
    Edwards,
}

fn family(algorithm: Algorithm) -> Family {
    match algorithm {
        Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512 => Family::Secret,
        Algorithm::ES256 | Algorithm::ES384 => Family::Elliptic,
        Algorithm::EdDSA => Family::Edwards,
        _ => Family::Rsa,
    }
}

fn signing_key(algorithm: Algorithm, pem: &[u8]) -> Result<EncodingKey, KeyError> {
    let wrong = |source| KeyError::WrongAlgorithm { option: "priv-key", algorithm, source };
    match family(algorithm) {
        Family::Secret => Ok(EncodingKey::from_secret(secret(pem)?)),
        Family::Rsa => EncodingKey::from_rsa_pem(pem).map_err(wrong),
        Family::Elliptic => match private(pem)? {
            PrivateKeyDer::Sec1(key) => {
                Ok(EncodingKey::from_ec_der(&der::pkcs8_of_sec1(key.secret_sec1_der(), algorithm == Algorithm::ES384)))
            }
            _ => EncodingKey::from_ec_pem(pem).map_err(wrong),
        },
        Family::Edwards => EncodingKey::from_ed_pem(pem).map_err(wrong),
    }
}

fn verifying_key(algorithm: Algorithm, pem: &[u8]) -> Result<DecodingKey, KeyError> {
    let wrong = |source| KeyError::WrongAlgorithm { option: "pub-key", algorithm, source };
    match family(algorithm) {
        Family::Secret => Ok(DecodingKey::from_secret(secret(pem)?)),
        Family::Rsa => DecodingKey::from_rsa_pem(pem).map_err(wrong),
        Family::Elliptic => DecodingKey::from_ec_pem(pem).map_err(wrong),
        Family::Edwards => DecodingKey::from_ed_pem(pem).map_err(wrong),
    }
}

/// The public key that belongs to a private key.
fn public_part(algorithm: Algorithm, pem: &[u8]) -> Result<DecodingKey, KeyError> {
    match family(algorithm) {
        Family::Secret => Ok(DecodingKey::from_secret(secret(pem)?)),
        Family::Rsa => {
            let key = private(pem)?;
            let parts = match &key {
                PrivateKeyDer::Pkcs1(key) => der::rsa_public(key.secret_pkcs1_der()),
                PrivateKeyDer::Pkcs8(key) => der::inside_pkcs8(key.secret_pkcs8_der()).and_then(der::rsa_public),
                _ => None,
            };
            let (modulus, exponent) = parts.ok_or(KeyError::NoPublicKey)?;
            Ok(DecodingKey::from_rsa_raw_components(modulus, exponent))
        }
        Family::Elliptic => {
            let key = private(pem)?;
            let point = match &key {
                PrivateKeyDer::Sec1(key) => der::point_of_sec1(key.secret_sec1_der()),
                PrivateKeyDer::Pkcs8(key) => der::inside_pkcs8(key.secret_pkcs8_der()).and_then(der::point_of_sec1),
                _ => None,
            };
            Ok(DecodingKey::from_ec_der(point.ok_or(KeyError::NoPublicKey)?))
        }
        Family::Edwards => {
            let text = std::str::from_utf8(pem).map_err(|_| KeyError::NoPublicKey)?;
            let pair = rcgen::KeyPair::from_pem(text)?;
            Ok(DecodingKey::from_ed_der(pair.public_key_raw()))
        }
    }
}

fn private(pem: &[u8]) -> Result<PrivateKeyDer<'static>, KeyError> {
    PrivateKeyDer::from_pem_slice(pem).map_err(KeyError::NotPem)
}

/// A shared secret: the file's exact bytes.
fn secret(bytes: &[u8]) -> Result<&[u8], KeyError> {
    if bytes.is_empty() { Err(KeyError::EmptySecret) } else { Ok(bytes) }
}

/// The minimal DER parser that finds the public key in a private key.
mod der {
    const INTEGER: u8 = 0x02;
    const BIT_STRING: u8 = 0x03;
    const OCTET_STRING: u8 = 0x04;
    const SEQUENCE: u8 = 0x30;
    const PUBLIC_KEY_OF_SEC1: u8 = 0xa1;

    /// The first element: tag, content, and the bytes after it.
    fn first(bytes: &[u8]) -> Option<(u8, &[u8], &[u8])> {
        let (&tag, rest) = bytes.split_first()?;
        let (&length, rest) = rest.split_first()?;
        let (length, rest) = match length {
            0..=0x7f => (usize::from(length), rest),
            0x81..=0x84 => {
                let (digits, rest) = rest.split_at_checked(usize::from(length & 0x7f))?;
                (digits.iter().fold(0, |n, digit| n << 8 | usize::from(*digit)), rest)
            }
            _ => return None,
        };
        let (content, rest) = rest.split_at_checked(length)?;
        Some((tag, content, rest))
    }

    fn of(tag: u8, bytes: &[u8]) -> Option<(&[u8], &[u8])> {
        first(bytes).filter(|(found, ..)| *found == tag).map(|(_, content, rest)| (content, rest))
    }

    /// Version, algorithm, key.
    pub(crate) fn inside_pkcs8(bytes: &[u8]) -> Option<&[u8]> {
        let (fields, _) = of(SEQUENCE, bytes)?;
        let (_, fields) = of(INTEGER, fields)?;
        let (_, fields) = of(SEQUENCE, fields)?;
        of(OCTET_STRING, fields).map(|(key, _)| key)
    }

    /// Version, modulus, public exponent, ...
    pub(crate) fn rsa_public(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
        let (fields, _) = of(SEQUENCE, bytes)?;
        let (_, fields) = of(INTEGER, fields)?;
        let (modulus, fields) = of(INTEGER, fields)?;
        let (exponent, _) = of(INTEGER, fields)?;
        let unsigned = |number| <[u8]>::strip_prefix(number, &[0]).unwrap_or(number);
        Some((unsigned(modulus), unsigned(exponent)))
    }

    /// Version, key, then optional fields, one of which is the public point.
    pub(crate) fn point_of_sec1(bytes: &[u8]) -> Option<&[u8]> {
        let (fields, _) = of(SEQUENCE, bytes)?;
        let (_, fields) = of(INTEGER, fields)?;
        let (_, mut fields) = of(OCTET_STRING, fields)?;
        while let Some((tag, content, rest)) = first(fields) {
            if tag == PUBLIC_KEY_OF_SEC1 {
                let (bits, _) = of(BIT_STRING, content)?;
                return bits.strip_prefix(&[0]);
            }
            fields = rest;
        }
        None
    }

    /// The PKCS #8 form that the signer requires: algorithm and curve beside the key.
    pub(crate) fn pkcs8_of_sec1(key: &[u8], p384: bool) -> Vec<u8> {
        const EC_PUBLIC_KEY: &[u8] = &[0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01];
        const P256: &[u8] = &[0x06, 0x08, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07];
        const P384: &[u8] = &[0x06, 0x05, 0x2b, 0x81, 0x04, 0x00, 0x22];
        let algorithm = element(SEQUENCE, &[EC_PUBLIC_KEY, if p384 { P384 } else { P256 }].concat());
        element(SEQUENCE, &[&[INTEGER, 1, 0], &algorithm[..], &element(OCTET_STRING, key)].concat())
    }

    fn element(tag: u8, content: &[u8]) -> Vec<u8> {
        let length = content.len();
        let head = match length {
            0..=0x7f => vec![tag, length as u8],
            0x80..=0xff => vec![tag, 0x81, length as u8],
            _ => vec![tag, 0x82, (length >> 8) as u8, length as u8],
        };
        [&head[..], content].concat()
    }
}

#[cfg(test)]
mod tests;
