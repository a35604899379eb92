//! Tokens and key sets as identity providers issue them.

use std::fs;

use serde_json::json;

use crate::{
    openssl::{secured, shell},
    operator::{says, tenure, tenured},
};
use tenure_tests::wait::eventually;

const BASE64: &str = "url() { openssl base64 -A | tr +/ -_ | tr -d =; }";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn key_without_an_algorithm_verifies_the_tokens_of_each_section_of_its_issuer() -> anyhow::Result<()> {
    let issuer = "[[security.client.jwt]]\nissuer = 'https://id.test'\njwks = 'DIR/keys.json'";
    let sections = format!(
        "{issuer}\naudience = 'cli'\nuser = 'email'\n{issuer}\naudience = 'ci'\ngroups = 'realm_access.roles'\n"
    );
    let mut cluster = secured("issuers", 1, &sections).await?;
    // The modulus of a key with 2,048 bits has this place in its DER.
    let key = "openssl genrsa -out issuer.key 2048
        openssl rsa -in issuer.key -RSAPublicKey_out -outform DER | tail -c +10 | head -c 256 | url";
    let modulus = shell(cluster.dir(), &format!("{BASE64}; {key}")).await?;
    let keys = json!({ "keys": [{ "kty": "RSA", "use": "sig", "kid": "one", "n": modulus, "e": "AQAB" }] });
    // This is how Windows PowerShell saves the output of a command.
    let saved: Vec<u8> = format!("\u{feff}{keys}\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::write(cluster.dir().join("keys.json"), saved)?;
    tenured(&cluster, "check-config --config node-1.toml", 0).await?;
    cluster.replicas[0].spawn()?;

    for (claims, code, words) in [
        (r#""aud":"cli","email":"ann@id.test","email_verified":"true""#, 0, "user:ann@id.test"),
        (r#""aud":"cli","email":"ann@id.test","email_verified":false"#, 1, "email_verified is not true"),
        (r#""aud":"elsewhere","sub":"7""#, 1, r#"is not accepted (aud: "elsewhere")"#),
        (r#""aud":"ci","sub":"7","realm_access":{"roles":["ops"]}"#, 0, "group:ops"),
    ] {
        let token = format!(
            r#"{BASE64}
            text=$(printf %s '{{"alg":"RS256","kid":"one"}}' | url)
            text=$text.$(printf %s '{{"iss":"https://id.test","exp":4000000000,{claims}}}' | url)
            echo "$text.$(printf %s "$text" | openssl dgst -sha256 -sign issuer.key | url)" > token"#
        );
        shell(cluster.dir(), &token).await?;
        says(
            &eventually(async || tenure(&cluster, "whoami --ca ca.pem --token-file token", code).await).await?,
            words,
        )?;
    }
    fs::write(cluster.dir().join("token"), "x".repeat(18_000))?;
    says(&tenure(&cluster, "whoami --ca ca.pem --token-file token", 1).await?, "use a shorter token")?;
    cluster.passed()
}

#[tokio::test]
async fn shared_issuer_without_a_policy_is_warned_of() -> anyhow::Result<()> {
    let issuer = "[[security.client.jwt]]\nissuer = 'https://token.actions.githubusercontent.com'\naudience = 'tenure'
        jwks = 'DIR/keys.json'";
    for (policy, is_warned) in [("", true), ("[security.client]\npolicy = 'DIR/policy.toml'", false)] {
        let cluster = secured("shared-issuer", 1, &format!("{policy}\n{issuer}")).await?;
        let keys = json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "x": "A".repeat(43) }] });
        fs::write(cluster.dir().join("keys.json"), keys.to_string())?;
        fs::write(cluster.dir().join("policy.toml"), crate::rejected_files::POLICY)?;
        let checked = tenured(&cluster, "check-config --config node-1.toml", 0).await?;
        anyhow::ensure!(checked.err.contains("every customer of this issuer") == is_warned, "{checked:?}");
        cluster.passed()?;
    }
    Ok(())
}
