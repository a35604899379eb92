//! The commands `whoami` and `can`, which tell who the caller is to the cluster, and what it may do.

use clap::builder::{PossibleValuesParser, TypedValueParser};
use serde::Serialize;
use tenure_client::{
    Client,
    v1::{
        CheckAccessRequest, WhoAmIRequest, WhoAmIResponse, check_access_request::Verb, who_am_i_response::Credential,
    },
};

use crate::{
    base::{
        fail::{Failed, NO},
        text::{timestamp, to_the_second},
    },
    output::{
        print::{Output, Printer},
        rows::{dash, or_dash},
        table::Cell,
    },
};

const HEADERS: &[&str] = &["PRINCIPAL", "GROUPS", "CREDENTIAL", "EXPIRES", "POLICY"];

#[derive(clap::Args, Debug)]
pub(crate) struct CanArgs {
    /// Action to check
    #[arg(value_parser = verbs())]
    pub(crate) verb: Verb,
    /// Lease name; omit it to check all leases in the namespace
    pub(crate) name: Option<String>,
    /// Holder name to check, for `acquire` [default: any]
    #[arg(long)]
    pub(crate) holder: Option<String>,
    /// Check all namespaces
    #[arg(short = 'A', long, conflicts_with = "name")]
    pub(crate) all_namespaces: bool,
}

/// Parses a verb. Its name is that of the API in lower case.
fn verbs() -> impl TypedValueParser<Value = Verb> {
    let leases = ["acquire", "get", "list", "watch", "history", "put", "delete", "revoke"];
    let cluster = ["status", "members", "metrics", "reflection", "backup", "configure"];
    PossibleValuesParser::new(leases.into_iter().chain(cluster))
        .map(|name| Verb::from_str_name(&name.to_ascii_uppercase()).expect("the API has these verbs"))
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Identity {
    principal: String,
    groups: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    credential: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expire_time: Option<String>,
    policy_digest: String,
}

#[derive(Serialize)]
struct Access {
    allowed: bool,
    explanation: String,
}

pub(crate) async fn whoami(client: &Client, printer: Printer) -> Result<(), Failed> {
    let answer = client.raw().who_am_i(WhoAmIRequest {}).await?;
    match printer.output {
        Some(Output::Json | Output::Yaml) => printer.document(&Identity {
            credential: credential(&answer),
            expire_time: timestamp(answer.expire_time.as_ref()).map(|time| time.to_string()),
            principal: answer.principal,
            groups: answer.groups,
            policy_digest: answer.policy_digest,
        }),
        Some(Output::Name) => printer.line(&answer.principal),
        None | Some(Output::Table | Output::Wide) if answer.principal.is_empty() => {
            printer.line("The cluster does not authenticate you: it accepts requests from any client.")
        }
        None | Some(Output::Table | Output::Wide) => printer.text(&printer.table(HEADERS).print(&[row(&answer)])),
    }
}

fn row(answer: &WhoAmIResponse) -> Vec<Cell> {
    vec![
        answer.principal.as_str().into(),
        or_dash(&answer.groups.join(",")).into(),
        credential(answer).unwrap_or("-").into(),
        timestamp(answer.expire_time.as_ref()).map_or_else(dash, to_the_second).into(),
        or_dash(&answer.policy_digest).into(),
    ]
}

fn credential(answer: &WhoAmIResponse) -> Option<&'static str> {
    let credential = answer.credential();
    (credential != Credential::Unspecified).then(|| credential.as_str_name())
}

/// Prints the answer. If it is no, the command fails without a message.
pub(crate) async fn can(client: &Client, printer: Printer, namespace: &str, args: CanArgs) -> Result<(), Failed> {
    let request = CheckAccessRequest {
        verb: args.verb.into(),
        namespace: if args.all_namespaces { String::new() } else { namespace.to_owned() },
        name: args.name.unwrap_or_default(),
        all_namespaces: args.all_namespaces,
        holder: args.holder.unwrap_or_default(),
    };
    let answer = client.raw().check_access(request).await?;
    let (allowed, word) = (answer.allowed, if answer.allowed { "yes" } else { "no" });
    match printer.output {
        Some(Output::Json | Output::Yaml) => {
            printer.document(&Access { allowed, explanation: answer.explanation })?;
        }
        None | Some(Output::Table | Output::Wide) if !answer.explanation.is_empty() => {
            printer.line(&format!("{word}: {}", answer.explanation))?;
        }
        _ => printer.line(word)?,
    }
    if allowed { Ok(()) } else { Err(Failed::Reported(NO)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identity_is_one_row() {
        let mut answer = WhoAmIResponse {
            principal: "user:alice".into(),
            groups: vec!["group:a".into(), "group:b".into()],
            expire_time: Some(prost_types::Timestamp { seconds: 1_700_000_000, nanos: 0 }),
            policy_digest: "3f2a".into(),
            ..WhoAmIResponse::default()
        };
        answer.set_credential(Credential::Jwt);
        assert_eq!(
            Printer::new(Some(Output::Table)).table(HEADERS).print(&[row(&answer)]),
            "PRINCIPAL    GROUPS            CREDENTIAL   EXPIRES                POLICY\n\
             user:alice   group:a,group:b   JWT          2023-11-14T22:13:20Z   3f2a\n"
        );
    }
}
