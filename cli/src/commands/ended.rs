//! `history --since` without a name: lists what ended in a time range, in a namespace or in the whole cluster.

use serde::Serialize;
use tenure_client::{
    Client,
    v1::{self, ListEndedRequest},
};

use super::history::HistoryArgs;
use crate::{
    base::{
        fail::Failed,
        note::note,
        text::{timestamp, to_the_second, wire_time},
    },
    output::{
        endings::{self, Together},
        print::Printer,
        rows, view,
    },
};

const HEADERS: &[&str] = &["ENDED", "NAMESPACE", "NAME", "HOLDER", "TOKEN", "REASON", "CAUSE", "GAP"];
/// The greatest number of calls. A page may be empty if other namespaces are busy.
const MAX_CALLS: usize = 50;

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Document<'a> {
    holds: Vec<NamedHold<'a>>,
    together: Vec<Together>,
    #[serde(skip_serializing_if = "str::is_empty")]
    next_page_token: &'a str,
    incomplete: bool,
}

#[derive(Debug, Serialize)]
struct NamedHold<'a> {
    namespace: &'a str,
    name: &'a str,
    #[serde(flatten)]
    hold: Option<view::Hold>,
}

pub(super) async fn list(client: &Client, printer: Printer, namespace: &str, args: HistoryArgs) -> Result<(), Failed> {
    if args.since.zip(args.until).is_some_and(|(since, until)| until < since) {
        return Err(Failed::Usage("--until is before --since".into()).hint("swap them: --since is the earlier time"));
    }
    let found = fetch(client, namespace, &args).await?;
    if printer.is_document() {
        let named = found.holds.iter().map(|ended| NamedHold {
            namespace: &ended.namespace,
            name: &ended.name,
            hold: ended.hold.as_ref().map(view::Hold::from),
        });
        return printer.document(&Document {
            holds: named.collect(),
            together: found.together.iter().map(Together::from).collect(),
            next_page_token: &found.next_page_token,
            incomplete: found.incomplete,
        });
    }
    if !found.holds.is_empty() {
        printer.text(&printer.table(HEADERS).print(&found.holds.iter().map(row).collect::<Vec<_>>()))?;
    } else if args.all_namespaces {
        note("Nothing is known to have ended in that time.");
    } else {
        note(&format!(
            "Nothing is known to have ended in namespace {namespace} in that time. -A lists all namespaces."
        ));
    }
    found.together.iter().for_each(|group| note(&group.summary));
    if !found.next_page_token.is_empty() {
        note(&format!("There may be older entries. To see them, add --page-token {}", found.next_page_token));
    }
    if found.incomplete {
        note("This replica's history does not cover all of that time, so entries may be missing.");
    }
    Ok(())
}

/// Returns up to `--limit` periods as one page.
async fn fetch(client: &Client, namespace: &str, args: &HistoryArgs) -> Result<v1::ListEndedResponse, Failed> {
    let next_page_token = args.page_token.clone().unwrap_or_default();
    let mut found = v1::ListEndedResponse { next_page_token, ..Default::default() };
    for _ in 0..MAX_CALLS {
        let request = ListEndedRequest {
            namespace: if args.all_namespaces { String::new() } else { namespace.to_owned() },
            all_namespaces: args.all_namespaces,
            since: args.since.map(wire_time),
            until: args.until.map(wire_time),
            page_size: args.limit - u32::try_from(found.holds.len()).unwrap_or(0),
            page_token: found.next_page_token,
        };
        let page = client.raw().list_ended(request).await?;
        found.holds.extend(page.holds);
        found.together.extend(page.together);
        found.incomplete |= page.incomplete;
        found.next_page_token = page.next_page_token;
        if found.next_page_token.is_empty() || found.holds.len() >= args.limit as usize {
            break;
        }
    }
    Ok(found)
}

fn row(ended: &v1::EndedHold) -> Vec<crate::output::table::Cell> {
    let hold = ended.hold.clone().unwrap_or_default();
    vec![
        timestamp(hold.end_time.as_ref()).map_or_else(rows::dash, to_the_second).into(),
        ended.namespace.as_str().into(),
        ended.name.as_str().into(),
        hold.holder.as_str().into(),
        hold.token.to_string().into(),
        view::reason(hold.end_reason()).unwrap_or("-").into(),
        endings::cause(&hold),
        endings::gap(&hold),
    ]
}
