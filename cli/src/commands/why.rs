//! The `why` command: prints the cluster's explanation of a change of holder.

use jiff::Timestamp;
use serde::Serialize;
use tenure_client::{Client, NODES_NAMESPACE, v1::ExplainRequest};

use crate::{
    base::{fail::Failed, moment, text::wire_time},
    output::{endings::Together, print::Printer, view},
};

#[derive(clap::Args, Debug)]
pub(crate) struct WhyArgs {
    /// Name of an election, lock or node
    pub(crate) name: String,
    /// Explain the change nearest to this time, such as 03:12 (local time), 2027-01-04T03:12:00Z or 10m (ago)
    #[arg(long, value_name = "TIME", value_parser = moment::parse)]
    at: Option<Timestamp>,
}

#[derive(Debug, Serialize)]
struct Explanation<'a> {
    namespace: &'a str,
    name: &'a str,
    sentences: &'a [String],
    known: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    inferred: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    hold: Option<view::Hold>,
    #[serde(skip_serializing_if = "Option::is_none")]
    together: Option<Together>,
}

pub(crate) async fn why(client: &Client, printer: Printer, namespace: &str, args: WhyArgs) -> Result<(), Failed> {
    let explain = |namespace: &str| {
        let at = args.at.map(wire_time);
        client.raw().explain(ExplainRequest { namespace: namespace.into(), name: args.name.clone(), at })
    };
    let (namespace, response) = match explain(namespace).await {
        Ok(response) => (namespace, response),
        // `tenure heartbeat` has another default namespace, which people who ask about a node rarely know.
        Err(error) if namespace == "default" && error.reason() == Some("LEASE_NOT_FOUND") => {
            (NODES_NAMESPACE, explain(NODES_NAMESPACE).await.map_err(|_| error)?)
        }
        Err(error) => return Err(error.into()),
    };
    if printer.is_document() {
        return printer.document(&Explanation {
            namespace,
            name: &args.name,
            sentences: &response.sentences,
            known: &response.known,
            inferred: &response.inferred,
            hold: response.hold.as_ref().map(view::Hold::from),
            together: response.together.as_ref().map(Together::from),
        });
    }
    response.sentences.iter().try_for_each(|sentence| printer.line(sentence))?;
    if let Some(together) = &response.together {
        printer.line("")?;
        printer.line(&together.summary)?;
    }
    Ok(())
}
