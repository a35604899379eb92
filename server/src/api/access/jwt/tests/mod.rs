//! Tokens that are accepted, and tokens that are not.

mod issued;

use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, encode};
use rcgen::{KeyPair, PublicKeyData as _};
use serde_json::json;

use super::*;
use crate::config::KeySetSource;

const NOW: u64 = 1_800_000_000;

fn issuer(key: &KeyPair) -> Issuers {
    let decoding = DecodingKey::from_ec_der(key.der_bytes());
    let settings = JwtIssuer {
        issuer: "https://kubernetes.default.svc".into(),
        audience: "tenure".into(),
        jwks: KeySetSource::File("jwks.json".into()),
        jwks_ca: None,
        jwks_token_file: None,
        user: "sub".into(),
        groups: "groups".into(),
        prefix: "k8s:".into(),
    };
    let keys = vec![Key { id: Some("one".into()), algorithms: vec![Algorithm::ES256], public: decoding }];
    Issuers {
        issuers: vec![Issuer { settings, keys, has_key_set: true, has_warned: AtomicBool::default() }],
        ..Issuers::default()
    }
}

fn signed(key: &KeyPair, kid: &str, change: impl Fn(&mut Value)) -> String {
    // The claims of a projected service account token.
    let mut claims = json!({
        "aud": ["tenure"],
        "exp": NOW + 3600,
        "iat": NOW,
        "iss": "https://kubernetes.default.svc",
        "jti": "ea28ed49-2e11-4280-9ec5-bc3d1d84661a",
        "kubernetes.io": {
            "namespace": "payments",
            "serviceaccount": { "name": "worker", "uid": "2c6a4d6c-1d2b-4a5e-8a43-3f1cf5a80f5b" },
        },
        "nbf": NOW,
        "sub": "system:serviceaccount:payments:worker",
    });
    change(&mut claims);
    let header = Header { kid: Some(kid.into()), ..Header::new(Algorithm::ES256) };
    encode(&header, &claims, &EncodingKey::from_ec_der(&key.serialize_der()))
        .unwrap_or_else(|error| panic!("{error:?}"))
}

#[test]
fn service_account_token_names_its_user_until_it_expires() {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    let issuers = issuer(&key);
    let token = signed(&key, "one", |claims| claims["groups"] = json!(["system:serviceaccounts"]));
    for _ in 0..2 {
        let principal = issuers.verify(&token, NOW).expect("valid");
        assert_eq!(&*principal.name, "user:k8s:system:serviceaccount:payments:worker");
        assert_eq!(principal.groups[..], ["group:k8s:system:serviceaccounts".into()]);
        assert_eq!(principal.expires_at, Some(NOW + 3600));
    }
    assert_eq!(issuers.verify(&token, NOW + 3700), Err(Refusal::Expired(100)));
    assert!(matches!(issuers.verify(&token, NOW - 100), Err(Refusal::Invalid(_))), "not yet");
}

#[test]
fn every_other_token_is_refused() {
    let (key, other) = (
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key"),
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key"),
    );
    let issuers = issuer(&key);
    let refused = |token: &str| matches!(issuers.verify(token, NOW), Err(Refusal::Invalid(_)));
    assert!(refused(&signed(&other, "one", |_| {})), "the signature of somebody else");
    assert!(matches!(issuers.verify(&signed(&key, "two", |_| {}), NOW), Err(Refusal::UnknownKey(_))));
    assert!(refused(&signed(&key, "one", |claims| claims["aud"] = json!("vault"))), "for another service");
    assert!(refused(&signed(&key, "one", |claims| claims["iss"] = json!("https://evil"))), "another issuer");
    assert!(refused(&signed(&key, "one", |claims| drop(claims.as_object_mut().map(|all| all.remove("exp"))))));
    assert!(refused(&signed(&key, "one", |claims| claims["sub"] = json!(""))), "nobody's");

    let good = signed(&key, "one", |_| {});
    let (message, signature) = good.rsplit_once('.').expect("three parts");
    assert!(refused(&format!("{message}.")) && refused(message), "no signature");
    assert!(refused(&format!("{message}x.{signature}")), "other claims");
    // The public key as a shared secret: the classic confusion of algorithms.
    let header = Header { kid: Some("one".into()), ..Header::new(Algorithm::HS256) };
    let secret = EncodingKey::from_secret(key.der_bytes()).expect("any bytes");
    let claims = json!({ "aud": "tenure", "iss": "https://kubernetes.default.svc", "sub": "root", "exp": NOW + 10 });
    assert!(refused(&encode(&header, &claims, &secret).expect("signed")));
    for nonsense in ["", "a.b.c", "..", "eyJhbGciOiJub25lIn0.e30."] {
        assert!(refused(nonsense), "{nonsense}");
    }
}
