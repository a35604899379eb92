//! A replica waits for a missing tokens file, and for no other file.

use super::*;
use crate::{
    api::access::Access,
    storage::reload::{Reloadable as _, Reloader},
};

fn client_settings(dir: &Path) -> ClientSecurity {
    let client = security(&Authority::new("prod"), dir).client.expect("settings for clients");
    ClientSecurity { audit: None, ..client }
}

async fn load(settings: ClientSecurity) -> anyhow::Result<Access> {
    Access::load(settings, 1, None, SystemClock::shared(), &SystemDisk::shared(), Arc::new(TcpConnector)).await
}

#[tokio::test]
async fn tokens_are_rejected_until_their_file_appears() -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let late = dir.path().join("late.toml");
    let access = load(ClientSecurity { tokens: Some(late.clone()), ..client_settings(dir.path()) }).await?;
    assert_eq!(access.owner_of_token("tnr_ci").map_err(|status| status.code()), Err(Code::Unauthenticated));
    assert!(access.require_tokens_file().is_err());

    let reload = Arc::new(Notify::new());
    tokio::spawn(access.clone().follow_files(Reloader::new(SystemDisk::shared(), Arc::clone(&reload))));
    let mut changes = access.0.current.subscribe();

    // The missing file must not delay a new policy, which may withdraw rights.
    let old_policy = access.policy_digest();
    fs::write(dir.path().join("policy.toml"), POLICY.replace("user:bob", "user:carol"))?;
    reload.notify_one();
    tokio::time::timeout(Duration::from_secs(120), changes.changed()).await??;
    assert_ne!(access.policy_digest(), old_policy);

    fs::rename(dir.path().join("tokens.toml"), late)?;
    reload.notify_one();
    tokio::time::timeout(Duration::from_secs(120), changes.changed()).await??;
    assert_eq!(access.owner_of_token("tnr_ci")?.user(), "robot");
    access.require_tokens_file()
}

#[tokio::test]
async fn tokens_file_that_disappears_revokes_its_tokens() -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let access = load(client_settings(dir.path())).await?;
    access.owner_of_token("tnr_ci")?;
    fs::remove_file(dir.path().join("tokens.toml"))?;
    access.read().into_iter().try_for_each(|part| access.apply(&part?))?;
    assert_eq!(access.owner_of_token("tnr_ci").map_err(|status| status.code()), Err(Code::Unauthenticated));
    Ok(())
}

#[tokio::test]
async fn error_does_not_show_a_token_that_was_pasted_into_a_file() -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let settings = client_settings(dir.path());
    for text in ["tnr_SECRET", "tnr_SECRET = 1", "token = 'eyJhbGciOiJFUzI1NiJ9.SECRET.SECRET'"] {
        fs::write(dir.path().join("tokens.toml"), text.replace("SECRET", &"se-cr_et".repeat(5)))?;
        let error = Access::check_restart(&settings, None).expect_err(text).to_string();
        assert!(error.contains("tokens.toml") && !error.contains("cr_et"), "{error}");
    }
    Ok(())
}

#[tokio::test]
async fn other_file_errors_prevent_the_start() -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let valid = client_settings(dir.path());
    let missing = Some(dir.path().join("missing.toml"));
    for (fault, settings) in [
        ("missing policy", ClientSecurity { policy: missing, ..valid.clone() }),
        ("unreadable tokens", ClientSecurity { tokens: Some(dir.path().to_owned()), ..valid.clone() }),
        ("invalid tokens", ClientSecurity { tokens: valid.policy.clone(), ..valid }),
    ] {
        assert!(load(settings).await.is_err(), "{fault}");
    }
    Ok(())
}
