//! The public keys in a JSON Web Key Set (RFC 7517 and 7518).
//!
//! The type and the curve of a key decide which algorithms it verifies, and a token never does. A set may have keys of
//! other kinds and for other purposes, which are left out one by one.

use base64::{
    Engine as _, alphabet,
    engine::{GeneralPurpose, general_purpose::NO_PAD},
};
use jsonwebtoken::{
    Algorithm::{self, ES256, ES384, EdDSA, PS256, PS384, PS512, RS256, RS384, RS512},
    DecodingKey,
};
use serde::Deserialize;
use serde_json::Value;

use crate::config::KeySetSource;

const RSA: &[Algorithm] = &[RS256, RS384, RS512, PS256, PS384, PS512];
const BASE64: GeneralPurpose = GeneralPurpose::new(&alphabet::URL_SAFE, NO_PAD);
/// The keys that count, as errors name them.
pub(super) const WANTED: &str = "a public key for signatures, of RSA, P-256, P-384 or Ed25519";

/// A key that verifies tokens.
pub(in crate::api::access) struct Key {
    pub(super) id: Option<String>,
    pub(super) algorithms: Vec<Algorithm>,
    pub(super) public: DecodingKey,
}

#[derive(Deserialize)]
#[serde(expecting = "an object with a list in \"keys\"")]
struct KeySet {
    keys: Vec<Value>,
}

/// Reads a key set. The place that it came from is only named in errors.
pub(in crate::api::access) fn read_keys(text: &str, from: &KeySetSource) -> anyhow::Result<Vec<Key>> {
    let set: KeySet = serde_json::from_str(text).map_err(|error| {
        let advice = if text.contains("\"jwks_uri\"") { "; use the address in its jwks_uri instead" } else { "" };
        anyhow::anyhow!("{from} is not a JSON Web Key Set: {error}{advice}")
    })?;
    let keys: Vec<_> = set.keys.iter().filter_map(Key::read).collect();
    // A set of shared secrets verifies nothing, but it does not keep a replica from serving its other callers.
    let has_algorithm = |key: &Value| key["alg"].as_str().is_some_and(|name| name.parse::<Algorithm>().is_ok());
    anyhow::ensure!(
        !keys.is_empty() || set.keys.iter().any(has_algorithm),
        "{from} has no key that can verify a token: it needs {WANTED}"
    );
    Ok(keys)
}

impl Key {
    fn read(key: &Value) -> Option<Self> {
        let text = |member: &str| key[member].as_str();
        let operations = key["key_ops"].as_array().filter(|all| !all.is_empty());
        let signs = operations.is_none_or(|all| all.iter().any(|one| one == "verify" || one == "sign"));
        // A bundle of SPIFFE has the keys of its authorities beside those for tokens.
        if !signs || matches!(text("use"), Some("enc" | "x509-svid")) {
            return None;
        }
        // Some issuers pad their base64, or write it with the standard alphabet.
        let bytes =
            |member| BASE64.decode(text(member)?.trim_end_matches('=').replace('+', "-").replace('/', "_")).ok();
        // Some write a number with a leading zero, as Java does, and some without those that a coordinate needs.
        let number = |member| Some(bytes(member)?.into_iter().skip_while(|byte| *byte == 0).collect::<Vec<_>>());
        let point = |size: usize| {
            let coordinate =
                |member| number(member).and_then(|n| Some([vec![0; size.checked_sub(n.len())?], n].concat()));
            Some(DecodingKey::from_ec_der(&[vec![4], coordinate("x")?, coordinate("y")?].concat()))
        };
        let (possible, public): (&[Algorithm], _) = match (text("kty")?, text("crv")) {
            ("RSA", _) => (RSA, DecodingKey::from_rsa_raw_components(&number("n")?, &number("e")?)),
            ("EC", Some("P-256")) => (&[ES256], point(32)?),
            ("EC", Some("P-384")) => (&[ES384], point(48)?),
            ("OKP", Some("Ed25519")) => (&[EdDSA], DecodingKey::from_ed_der(&bytes("x")?)),
            _ => return None,
        };
        let algorithms = match text("alg") {
            None | Some("") => possible.to_vec(),
            // RFC 9864 has this name for EdDSA with its curve.
            Some("Ed25519") if possible == [EdDSA] => vec![EdDSA],
            Some(name) => vec![name.parse().ok().filter(|named| possible.contains(named))?],
        };
        Some(Self { id: text("kid").map(str::to_owned), algorithms, public })
    }
}
