//! Keys of every kind, as `openssl` writes them, and tokens that must be rejected.

use crate::auth::jwt::*;

fn key_file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src/auth/jwt/test_keys").join(name)
}

fn settings(method: &str, private: &str, public: &str) -> JwtSettings {
    let file = |name: &str| (!name.is_empty()).then(|| key_file(name));
    JwtSettings {
        method: method.into(),
        private_key: file(private),
        public_key: file(public),
        ttl: Duration::from_secs(60),
    }
}

#[test]
fn every_kind_of_key_signs_and_verifies() {
    for (method, private, public) in [
        ("RS256", "rsa.pem", ""),
        ("RS384", "rsa1.pem", ""),
        ("RS512", "rsa.pem", "rsa.pub"),
        ("PS256", "rsa.pem", ""),
        ("PS384", "rsa1.pem", ""),
        ("PS512", "rsa1.pem", "rsa.pub"),
        ("ES256", "ec.sec1", ""),
        ("ES256", "ec.pem", ""),
        ("ES256", "ec.pem", "ec.pub"),
        ("ES384", "ec384.sec1", ""),
        ("EdDSA", "ed.pem", ""),
        ("EdDSA", "ed.pem", "ed.pub"),
        ("HS256", "secret", ""),
        ("HS384", "secret", "rsa.pub"),
        ("HS512", "secret", "secret"),
    ] {
        let jwt = Jwt::open(&settings(method, private, public));
        let jwt = jwt.unwrap_or_else(|why| panic!("{method} {private} {public}: {why}"));
        assert_eq!(matches!(jwt.sign, Some(Signer::Ring(..))), private.starts_with("rsa"), "{method} {private}");
        let token = jwt.sign("bo", AuthRevision(7), String::new()).expect("a token");
        let claims = jwt.verify(&token).unwrap_or_else(|| panic!("{method} {private} {public}: its own token"));
        assert_eq!((&claims.user[..], claims.revision.0), ("bo", 7));
        let mut broken = token.into_bytes();
        let middle = broken.len() / 2;
        broken[middle] ^= 1;
        assert_eq!(jwt.verify(&String::from_utf8_lossy(&broken)), None, "{method}: a changed token");
    }
    let only_verifies = Jwt::open(&settings("RS256", "", "rsa.pub")).expect("a public key is enough");
    assert!(
        only_verifies.sign("bo", AuthRevision(7), String::new()).is_err_and(|why| matches!(why, SignError::VerifyOnly))
    );
    let signs = Jwt::open(&settings("RS256", "rsa.pem", "")).expect("keys");
    assert!(only_verifies.verify(&signs.sign("bo", AuthRevision(7), String::new()).expect("a token")).is_some());
}

#[test]
fn what_was_not_signed_for_this_store_is_no_token() {
    let jwt = Jwt::open(&settings("RS256", "rsa.pem", "")).expect("keys");
    let other = Jwt::open(&settings("RS256", "other.pem", "")).expect("keys");
    assert_eq!(jwt.verify(&other.sign("root", AuthRevision(7), String::new()).expect("a token")), None, "another key");
    let longer = Jwt::open(&settings("RS512", "rsa.pem", "")).expect("keys");
    assert_eq!(
        jwt.verify(&longer.sign("root", AuthRevision(7), String::new()).expect("a token")),
        None,
        "another method with the same key"
    );
    // A public key must not work as a shared secret (algorithm confusion).
    let confused = Jwt::open(&settings("HS256", "rsa.pub", "")).expect("any bytes are a secret");
    assert_eq!(
        jwt.verify(&confused.sign("root", AuthRevision(7), String::new()).expect("a token")),
        None,
        "a public key as a secret"
    );
    // {"alg":"none"} . {"username":"root","revision":7,"exp":9999999999} .
    let none = "eyJhbGciOiJub25lIn0.eyJ1c2VybmFtZSI6InJvb3QiLCJyZXZpc2lvbiI6NywiZXhwIjo5OTk5OTk5OTk5fQ.";
    assert_eq!(jwt.verify(none), None, "no signature");
    for garbage in ["", ".", "..", "a.b.c", "x"] {
        assert_eq!(jwt.verify(garbage), None);
    }
}

#[test]
fn tokens_of_other_issuers_are_valid_between_their_times() {
    let jwt = Jwt::open(&settings("RS256", "", "rsa.pub")).expect("keys");
    let key = EncodingKey::from_rsa_pem(&std::fs::read(key_file("rsa.pem")).expect("the key")).expect("the key");

    for (claims, is_valid) in [
        (r#""revision":7,"exp":9999999999,"nbf":1000000000,"aud":"any""#, true),
        (r#""revision":7.0,"exp":9999999999.5"#, true),
        (r#""revision":7"#, false),
        (r#""revision":7,"exp":1000000000"#, false),
        (r#""revision":7,"exp":9999999999,"nbf":9999999990"#, false),
    ] {
        let payload: serde_json::Value = format!(r#"{{"username":"root",{claims}}}"#).parse().expect("JSON");
        let token = jsonwebtoken::encode(&Header::new(Algorithm::RS256), &payload, &key).expect("a token");
        assert_eq!(jwt.verify(&token).map(|claims| claims.revision.0), is_valid.then_some(7), "{claims}");
    }
}

#[test]
fn wrong_settings_say_what_to_give() {
    let wrong = |method: &str, private: &str, public: &str| {
        Jwt::open(&settings(method, private, public)).expect_err("wrong settings").to_string()
    };
    assert!(wrong("ES512", "ec.pem", "").contains("choose one of RS256"));
    assert!(wrong("RS256", "", "").contains("set priv-key=FILE"));
    assert!(wrong("RS256", "nowhere", "").contains("cannot read the key"));
    assert!(wrong("RS256", "ec.pem", "").contains("priv-key"));
    assert!(wrong("RS256", "other.pem", "rsa.pub").contains("do not match"));
}

#[test]
fn an_rsa_key_of_an_unsafe_size_is_refused() {
    assert!(matches!(Jwt::open(&settings("RS256", "short.pem", "")), Err(KeyError::UnsafeRsa(_))));
}
