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
    let issuer = "[[security.client.jwt]]\nissuer = 'https://id.test'\njwks = 'DIR/keys.json'\nprefix = 'id:'";
    let sections = format!(
        "client.policy = 'DIR/policy.toml'\n{issuer}\naudience = 'cli'\nuser = 'email'\n{issuer}\naudience = 'ci'\ngroups = 'realm_access.roles'\n"
    );
    let mut cluster = secured("issuers", 1, &sections).await?;
    fs::write(cluster.dir().join("policy.toml"), crate::rejected_files::POLICY)?;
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
        (r#""aud":"cli","email":"ann@id.test","email_verified":"true""#, 0, "user:id:ann@id.test"),
        (r#""aud":"cli","email":"ann@id.test","email_verified":false"#, 1, "email_verified is not true"),
        (r#""aud":"cli","email":"ann@id.test""#, 1, "has no claim email_verified"),
        (r#""aud":"elsewhere","sub":"7""#, 1, r#"is not accepted (aud: "elsewhere")"#),
        (r#""aud":"ci","sub":"7","realm_access":{"roles":["ops"]}"#, 0, "group:id:ops"),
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
async fn issuer_needs_a_policy_and_a_prefix() -> anyhow::Result<()> {
    let issuer = "[[security.client.jwt]]\nissuer = 'https://id.test'\naudience = 'tenure'\njwks = 'DIR/keys.json'";
    for (lines, key) in [
        (format!("{issuer}\nprefix = 'id:'"), "`security.client.policy`: must be set"),
        (format!("client.policy = 'DIR/policy.toml'\n{issuer}"), "`security.client.jwt.prefix`: must be set"),
    ] {
        let cluster = secured("issuer-settings", 1, &lines).await?;
        says(&tenured(&cluster, "check-config --config node-1.toml", 1).await?, key)?;
        cluster.passed()?;
    }
    Ok(())
}
