//! The `revoke` command, which ends a hold without the consent of its holder.

use serde_json::json;
use tenure_client::{
    Client,
    v1::{GetRequest, RevokeRequest},
};

use crate::{
    base::{fail::Failed, note::note, text::parse_token},
    commands::read::held_subleases,
    output::{
        print::{Output, Printer},
        sharing::held_now,
        view,
    },
};

const WARNING: &str = "The previous holder may keep working until its next renewal. Until then only the fencing token \
                       protects a resource.";

#[derive(clap::Args, Debug)]
pub(crate) struct RevokeArgs {
    /// Lease name to revoke all current holders, or NAME:NUMBER for one permit, read lock or shard
    pub(crate) name: String,
    /// Revoke only the holder with this fencing token, never a later holder [default: the current token]
    #[arg(long, value_parser = parse_token)]
    pub(crate) token: Option<u64>,
}

pub(crate) async fn revoke(client: &Client, printer: Printer, namespace: &str, args: RevokeArgs) -> Result<(), Failed> {
    let place = format!("{namespace}/{}", args.name);
    let request =
        RevokeRequest { namespace: namespace.into(), name: args.name.clone(), token: args.token.unwrap_or_default() };
    let answer = match client.raw().revoke(request).await {
        Err(error) if error.reason() == Some("LEASE_IS_SHARED") && args.token.is_none() => {
            return revoke_shared(client, printer, namespace, &args.name).await;
        }
        answer => answer?,
    };
    let (token, lease) = (answer.revoked_token, answer.lease.as_ref());
    let now = held_now(lease);
    if token == 0 {
        return Err(Failed::Refused(format!("{place} has no such holder, so nothing was revoked: {now}")));
    }
    match printer.output {
        Some(Output::Json | Output::Yaml) => {
            printer.document(&json!({"revokedToken": token, "lease": lease.map(view::Lease::from)}))
        }
        Some(Output::Name) => printer.line(&format!("lease/{}", args.name)),
        _ => printer.line(&format!("{place}: token {token} is revoked; {now}")),
    }?;
    note(WARNING);
    Ok(())
}

/// Revokes the holders that a shared lease has now. Waiters may take their places, and are left alone.
async fn revoke_shared(client: &Client, printer: Printer, namespace: &str, name: &str) -> Result<(), Failed> {
    let mut revoked = Vec::new();
    let done = revoke_subleases(client, namespace, name, &mut revoked).await;
    if !printer.is_document() {
        revoked.iter().try_for_each(|(name, token)| match printer.output {
            Some(Output::Name) => printer.line(&format!("lease/{name}")),
            _ => printer.line(&format!("{namespace}/{name}: token {token} is revoked")),
        })?;
    }
    done?;
    // This is for the output only.
    let request = GetRequest { namespace: namespace.into(), name: name.into(), ..Default::default() };
    let lease = client.raw().get(request).await.ok().and_then(|answer| answer.lease);
    if revoked.is_empty() {
        return Err(Failed::Refused(format!("the holders of {namespace}/{name} had left, so nothing was revoked")));
    }
    if printer.is_document() {
        let tokens: Vec<_> = revoked.iter().map(|(_, token)| token).collect();
        printer.document(&json!({"revokedTokens": tokens, "lease": lease.as_ref().map(view::Lease::from)}))?;
    } else if lease.is_some() {
        note(&format!("{namespace}/{name}: {}", held_now(lease.as_ref())));
    }
    note(WARNING);
    Ok(())
}

/// Revokes each sublease that is held now, by its token, and adds its name and that token to `revoked`.
pub(crate) async fn revoke_subleases(
    client: &Client,
    namespace: &str,
    name: &str,
    revoked: &mut Vec<(String, u64)>,
) -> Result<(), Failed> {
    let revoking = async {
        for lease in held_subleases(client, namespace, name, false).await? {
            let request = RevokeRequest { namespace: namespace.into(), name: lease.name.clone(), token: lease.token };
            if client.raw().revoke(request).await?.revoked_token != 0 {
                revoked.push((lease.name, lease.token));
            }
        }
        Ok::<(), tenure_client::Error>(())
    };
    match revoking.await {
        // The exit code of the error itself might promise that nothing has changed.
        Err(error) if !revoked.is_empty() => Err(Failed::Unknown(format!(
            "{} holders of {namespace}/{name} were revoked, but not the others: {}",
            revoked.len(),
            error.failure()
        ))),
        done => Ok(done?),
    }
}
