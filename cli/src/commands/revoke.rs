//! The `revoke` command, which ends a hold without the consent of its holder.

use serde_json::json;
use tenure_client::{Client, v1::RevokeRequest};

use crate::{
    base::{fail::Failed, note::note, text::parse_token},
    output::{
        print::{Output, Printer},
        view,
    },
};

#[derive(clap::Args, Debug)]
pub(crate) struct RevokeArgs {
    /// Lease name
    pub(crate) name: String,
    /// Token of the hold to end, so that no later hold is hit [default: that of the present hold]
    #[arg(long, value_parser = parse_token)]
    pub(crate) token: Option<u64>,
}

pub(crate) async fn revoke(client: &Client, printer: Printer, namespace: &str, args: RevokeArgs) -> Result<(), Failed> {
    let place = format!("{namespace}/{}", args.name);
    let request =
        RevokeRequest { namespace: namespace.into(), name: args.name.clone(), token: args.token.unwrap_or_default() };
    let answer = client.raw().revoke(request).await?;
    let (token, lease) = (answer.revoked_token, answer.lease.as_ref());
    let now = match lease.filter(|lease| !lease.holder.is_empty()) {
        Some(lease) => format!("{} holds it now with token {}", lease.holder, lease.token),
        None => "nobody holds it now".to_owned(),
    };
    if token == 0 {
        return Err(Failed::Refused(format!("{place} has no such hold, so nothing was revoked: {now}")));
    }
    match printer.output {
        Some(Output::Json | Output::Yaml) => {
            printer.document(&json!({"revokedToken": token, "lease": lease.map(view::Lease::from)}))
        }
        Some(Output::Name) => printer.line(&format!("lease/{}", args.name)),
        _ => printer.line(&format!("{place}: token {token} is revoked; {now}")),
    }?;
    note("The old holder may go on until its next renewal. Until then only the fencing token protects a resource.");
    Ok(())
}
