//! Shows the explanations that `tenure why` prints.

use maud::{Html, html};
use tenure_lease::LeaseKey;
use tenure_proto::v1::{self, ending::Cause};

use super::{badge, link};
use crate::{Right, part::Part};

/// Returns the word for the cause of an ending, which is also the class of its colour.
pub(super) fn cause(explanation: &v1::ExplainResponse) -> Option<&'static str> {
    Some(match explanation.hold.as_ref()?.ending.as_ref()?.cause() {
        Cause::Unspecified => return None,
        Cause::Released => "released",
        Cause::Shutdown => "shutdown",
        Cause::Finished => "finished",
        Cause::Failed => "failed",
        Cause::Unhealthy => "unhealthy",
        Cause::Yielded => "yielded",
        Cause::Paused => "paused",
        Cause::NoResponse => "no response",
        Cause::NoQuorum => "no quorum",
        Cause::Expired => "expired",
        Cause::Died => "died",
        Cause::Revoked => "revoked",
        Cause::DuplicateHolder => "duplicate name",
        Cause::Reclaimed => "reclaimed",
        Cause::Unclaimed => "unclaimed",
    })
}

/// Returns the card about the latest change of one lease. It has a fixed size, so that a change moves nothing.
pub(super) fn latest(explanation: Option<&v1::ExplainResponse>) -> Html {
    html! {
        h2 { "Why the holder changed" }
        p.card.why role="region" aria-label="Why the holder changed" tabindex="0" {
            @if let Some(explanation) = explanation {
                @if let Some(word) = cause(explanation) { (badge(word)) " " }
                (explanation.sentences.join(" "))
            } @else { span.muted { "No change is recorded." } }
        }
    }
}

/// Returns the overview's panel about the elections that changed last.
pub(crate) fn panel(changes: &[(LeaseKey, v1::ExplainResponse)]) -> Part {
    let html = html! {
        h2 { "Why leaders changed" }
        ul {
            @for (key, explanation) in changes {
                li {
                    (link((&key.namespace, &key.name))) " "
                    @if let Some(word) = cause(explanation) { (badge(word)) }
                    // The advice is on the page of the election.
                    p { @for sentence in explanation.sentences.iter().take(2) { (sentence) " " } }
                }
            }
            @if changes.is_empty() { li.muted { "No election has changed its leader." } }
        }
    };
    Part::new("reasons card", html).needing(Right::History)
}
