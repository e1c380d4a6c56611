//! The authentication flags, such as `--auth-token`.

use std::time::Duration;

use eyrie_server::config::{AuthSettings, JwtSettings, TokenKind};

use super::flag_values::{FlagValues, Stop};
use super::settings::{number, switch};
use super::values;

/// The cost factors that bcrypt accepts.
const COSTS: std::ops::RangeInclusive<u32> = 4..=31;

/// Reads the authentication settings.
///
/// # Errors
/// The message after `failed to verify flags`.
pub(super) fn settings(given: &FlagValues) -> Result<AuthSettings, Stop> {
    let defaults = AuthSettings::default();
    let cost = number(given, "bcrypt-cost", defaults.bcrypt_cost);
    let ttl_secs = number(given, "auth-token-ttl", 0);
    Ok(AuthSettings {
        token: token(given.get("auth-token").unwrap_or("simple")).map_err(Stop::Verify)?,
        // As in etcd, no TTL and an invalid cost mean the defaults.
        simple_token_ttl: if ttl_secs == 0 { defaults.simple_token_ttl } else { Duration::from_secs(ttl_secs) },
        bcrypt_cost: if COSTS.contains(&cost) { cost } else { defaults.bcrypt_cost },
        certificate_names: switch(given, "client-cert-auth", defaults.certificate_names),
    })
}

fn token(text: &str) -> Result<TokenKind, String> {
    let mut words = text.split(',');
    match words.next() {
        Some("" | "simple") => Ok(TokenKind::Simple),
        Some("jwt") => jwt(words).map(TokenKind::Jwt),
        _ => Err(format!("--auth-token={text}: unknown token type; use simple, or jwt with its options")),
    }
}

fn jwt<'a>(options: impl Iterator<Item = &'a str>) -> Result<JwtSettings, String> {
    let mut jwt =
        JwtSettings { method: String::new(), public_key: None, private_key: None, ttl: Duration::from_secs(300) };
    for option in options {
        let (name, value) = option.trim().split_once('=').ok_or(format!("--auth-token: {option} is not NAME=VALUE"))?;
        // Templates write options without a value, which etcd treats as absent.
        if value.is_empty() {
            continue;
        }
        if matches!(name, "pub-key" | "priv-key") {
            eyrie_text::path(value).map_err(|why| format!("--auth-token: {name}={value}: {why}"))?;
        }
        match name {
            "sign-method" => jwt.method = value.to_owned(),
            "pub-key" => jwt.public_key = Some(value.into()),
            "priv-key" => jwt.private_key = Some(value.into()),
            "ttl" => {
                jwt.ttl = values::duration(value).map_err(|why| format!("--auth-token: ttl: {why}"))?;
                if jwt.ttl.as_secs() == 0 {
                    return Err(format!("--auth-token: ttl={value} would expire every token immediately"));
                }
            }
            _ => {
                return Err(format!(
                    "--auth-token: jwt has no option {name}; valid options are sign-method, priv-key, pub-key, ttl"
                ));
            }
        }
    }
    if jwt.method.is_empty() {
        return Err("--auth-token=jwt: sign-method is missing; use for example sign-method=RS256".into());
    }
    if jwt.public_key.is_none() && jwt.private_key.is_none() {
        return Err("--auth-token=jwt: set priv-key=FILE, or pub-key=FILE to only verify tokens".into());
    }
    Ok(jwt)
}
