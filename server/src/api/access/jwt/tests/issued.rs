//! Key sets and tokens in the forms in which identity providers issue them.

use std::path::Path;

use jsonwebtoken::{Algorithm, EncodingKey, encode, jwk::Jwk};
use rcgen::KeyPair;
use serde_json::json;

use crate::{api::access::jwt::*, config::Settings};

const NOW: u64 = 1_800_000_000;

/// A key with which an issuer signs.
struct Signer(Algorithm, EncodingKey);

impl Signer {
    fn new(algorithm: Algorithm) -> Self {
        let pkcs8 = |kind| KeyPair::generate_for(kind).unwrap().serialize_der();
        let key = match algorithm {
            Algorithm::ES256 => EncodingKey::from_ec_der(&pkcs8(&rcgen::PKCS_ECDSA_P256_SHA256)),
            Algorithm::ES384 => EncodingKey::from_ec_der(&pkcs8(&rcgen::PKCS_ECDSA_P384_SHA384)),
            // The key follows a head of this length in PKCS #8.
            Algorithm::RS256 => EncodingKey::from_rsa_der(&pkcs8(&rcgen::PKCS_RSA_SHA256)[26..]),
            _ => EncodingKey::from_ed_der(
                &[&b"\x30\x2e\x02\x01\0\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20"[..], &[7; 32]].concat(),
            ),
        };
        Self(algorithm, key)
    }

    /// Returns the public key without `alg`, and with more members.
    fn public(&self, more: &Value) -> Value {
        let mut public = serde_json::to_value(Jwk::from_encoding_key(&self.1, self.0).unwrap()).unwrap();
        public.as_object_mut().unwrap().remove("alg");
        merged(merged(public, &json!({ "kid": "one" })), more)
    }

    fn token(&self, more: &Value) -> String {
        let claims = json!({ "iss": "https://id.test", "aud": "tenure", "sub": "7", "exp": NOW + 60 });
        let header = Header { kid: Some("one".into()), ..Header::new(self.0) };
        encode(&header, &merged(claims, more), &self.1).unwrap()
    }
}

fn merged(mut object: Value, more: &Value) -> Value {
    object.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    object
}

/// Reads sections of one issuer, all with the same keys.
fn issuers(sections: &[&str], keys: &[Value]) -> Result<Issuers, String> {
    let section = |lines: &&str| {
        let prefix = if lines.contains("prefix") { "" } else { "prefix = ''" };
        format!("[[security.client.jwt]]\nissuer = 'https://id.test'\njwks = 'keys'\n{lines}\n{prefix}\n")
    };
    let top = "node_id = 1\ndata_dir = 'd'\n[security]\ncluster = 'prod'\ncert = 'c'\nkey = 'k'\nca = 'a'\n";
    let text = top.to_owned() + "client.policy = 'p'\n" + &sections.iter().map(section).collect::<String>();
    let settings = Settings::parse(&text, Path::new("x.toml")).map_err(|error| error.to_string())?;
    let (client, keys) = (settings.config.security.client.unwrap(), json!({ "keys": keys }).to_string());
    Issuers::new(client.jwt.iter().map(|issuer| (issuer, Some(&*keys)))).map_err(|error| error.to_string())
}

/// Returns the user and the groups of a token, or the refusal.
fn owner(issuers: &Issuers, token: &str) -> String {
    match issuers.verify(token, NOW) {
        Ok(it) => std::iter::once(&it.name).chain(&*it.groups).map(|name| &**name).collect::<Vec<_>>().join(" "),
        Err(refusal) => format!("{refusal:?}"),
    }
}

#[test]
fn key_verifies_what_its_type_its_use_and_its_algorithm_allow() {
    let signers = [Algorithm::RS256, Algorithm::ES256, Algorithm::ES384, Algorithm::EdDSA].map(Signer::new);
    let others = [json!(null), json!({ "kty": "AKP", "x5c": 1 }), signers[1].public(&json!({ "kid": "other" }))];
    let with = |key: Value, signer: &Signer| {
        owner(&issuers(&["audience = 'tenure'"], &[&others[..], &[key]].concat()).unwrap(), &signer.token(&json!({})))
    };
    for signer in &signers {
        for more in [json!({}), json!({ "use": "sig", "key_ops": [] }), json!({ "use": "jwt-svid", "alg": signer.0 })] {
            assert_eq!(with(signer.public(&more), signer), "user:7", "{:?} {more}", signer.0);
        }
        for more in [json!({ "use": "enc" }), json!({ "key_ops": ["wrapKey"] }), json!({ "alg": "RSA-OAEP" })] {
            assert!(with(signer.public(&more), signer).starts_with("UnknownKey"), "{:?} {more}", signer.0);
        }
        for other in signers.iter().filter(|other| other.0 != signer.0) {
            assert!(with(signer.public(&json!({})), other).contains("its key is not for"), "{:?}", other.0);
        }
    }

    let (rsa, pss) = (&signers[0], Signer(Algorithm::PS384, signers[0].1.clone()));
    assert_eq!(with(rsa.public(&json!({})), &pss), "user:7");
    assert!(with(rsa.public(&json!({ "alg": "RS256" })), &pss).contains("its key is not for PS384"));
    let n = rsa.public(&json!({}))["n"].as_str().unwrap().replace('-', "+").replace('_', "/");
    assert_eq!(with(rsa.public(&json!({ "n": format!("AAAA{n}==") })), rsa), "user:7", "zeros, and other base64");
    let secret = Signer(Algorithm::HS256, EncodingKey::from_secret(b"abc").unwrap());
    let shared = json!({ "kty": "oct", "kid": "one", "alg": "HS256", "k": "YWJj" });
    assert!(with(shared.clone(), &secret).contains("is not signed with"));
    assert!(issuers(&["audience = 'tenure'"], &[shared]).is_ok(), "such a set does not stop a replica");
    assert!(issuers(&["audience = 'tenure'"], &others[..2]).unwrap_err().contains("keys has no key that can verify"));
}

#[test]
fn wrong_signature_asks_for_new_keys_only_if_no_id_tells_the_key() {
    let (old, new) = (Signer::new(Algorithm::ES256), Signer::new(Algorithm::ES256));
    let with = |more| owner(&issuers(&["audience = 'tenure'"], &[old.public(&more)]).unwrap(), &new.token(&json!({})));
    assert!(with(json!({})).contains("its signature is invalid"));
    assert!(with(json!({ "kid": null })).starts_with("UnknownKey"));
}

#[test]
fn every_section_and_audience_of_an_issuer_counts() {
    let signer = Signer::new(Algorithm::ES256);
    let keys = [signer.public(&json!({}))];
    let all = issuers(&["audience = ['cli', 'web']", "audience = 'ci'\nprefix = 'ci:'"], &keys).unwrap();
    let of = |audience| owner(&all, &signer.token(&json!({ "aud": audience })));
    assert_eq!([json!("cli"), json!(["x", "web"]), json!(["ci", "web"])].map(of), ["user:7"; 3]);
    assert_eq!(of(json!("ci")), "user:ci:7");
    assert!(of(json!("vault")).contains("audience is not accepted"));
    assert!(of(json!(null)).contains("has no audience"));
    assert!(issuers(&["audience = []"], &keys).unwrap_err().contains("must name at least one audience"));
    let error = issuers(&["audience = 7"], &keys).unwrap_err();
    assert!(error.contains("line 12") && error.contains("or a list"), "{error}");
}

#[test]
fn claims_are_found_by_names_and_paths_and_an_address_must_be_verified() {
    let signer = Signer::new(Algorithm::ES256);
    let of = |lines: &str, claims| {
        let issuers = issuers(&[&format!("audience = 'tenure'\n{lines}")], &[signer.public(&json!({}))]);
        owner(&issuers.unwrap(), &signer.token(&claims))
    };
    for (path, claims) in [
        ("realm_access.roles", json!({ "realm_access": { "roles": ["ops"] } })),
        ("resource_access.my.app.roles", json!({ "resource_access": { "my.app": { "roles": ["ops"] }, "my": {} } })),
        ("https://example.com/roles", json!({ "https://example.com/roles": ["ops"] })),
        ("kubernetes.io.namespace", json!({ "kubernetes.io": { "namespace": "ops" } })),
        ("a.b", json!({ "a.b": "ops", "a": { "b": "admins" } })),
    ] {
        assert_eq!(of(&format!("groups = '{path}'"), claims), "user:7 group:ops", "{path}");
    }
    assert_eq!(of("user = 'ext.login'", json!({ "ext": { "login": "ann" } })), "user:ann");

    let address = |verified| of("user = 'email'", json!({ "email": "a@b.test", "email_verified": verified }));
    assert_eq!([json!(true), json!("true")].map(address), ["user:a@b.test"; 2]);
    for refusal in [json!(false), json!("false"), json!(null), json!(0)].map(address) {
        assert!(refusal.contains("email_verified is not true"), "{refusal}");
    }
    assert!(of("user = 'email'", json!({ "email": "a@b.test" })).contains("has no claim email_verified"));
    assert_eq!(
        of("user = 'a.email'", json!({ "a": { "email": "a@b.test", "email_verified": true } })),
        "user:a@b.test"
    );
    assert_eq!(of("", json!({ "email_verified": false })), "user:7", "the address does not name the user");
    for (user, flag) in [("phone_number", "phone_number_verified"), ("https://a.test/email", "email_verified")] {
        assert!(of(&format!("user = '{user}'"), json!({ user: "x", flag: false })).contains("is not true"), "{user}");
    }
}
