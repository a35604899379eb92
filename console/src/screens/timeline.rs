//! The holds of a lease on a line of time, with names, an axis and a legend, and the same holds as a table.

use maud::{Html, html};
use tenure_lease::{SHARED_HOLDER, UnixMillis};

use super::{badge, holder, holder_of_hold, holds::Holds, result, runs, table};
use crate::text;

/// The number of holds in the history.
pub(crate) const MAX_HOLDS: usize = 50;
/// The width of the line in its own units, the least width of a hold, and that of one with a name.
const WIDTH: u64 = 10_000;
const MIN_HOLD_WIDTH: u64 = 30;
const MIN_NAMED_WIDTH: u64 = 300;
/// The shortest gap that is drawn. Shorter ones come from the time that a page takes to render.
const MIN_GAP_MS: u64 = 250;
/// The width of a letter in a wide window.
const LETTER_WIDTH: u64 = 64;
/// The part of the axis in which a time has room, between the edge and the word "now".
const LABELLED: std::ops::Range<u64> = 600..8_700;
const MAX_TICKS: u64 = 6;
const DAY: u64 = 86_400;
/// The seconds between two ticks. Longer lines have whole days.
const STEPS: [u64; 16] = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1_800, 3_600, 7_200, 21_600, 43_200];
/// The ends of holds, each with the outline of its mark. They differ in shape as well as in colour.
const MARKS: [(&str, &str); 6] = [
    ("released", "M-5 0a5 5 0 1 0 10 0a5 5 0 1 0-10 0"),
    ("expired", "M-6-4l2-2 4 4 4-4 2 2-4 4 4 4-2 2-4-4-4 4-2-2 4-4z"),
    ("revoked", "M-5-5h10v10h-10z"),
    ("reclaimed", "M-4-6l10 6-10 6z"),
    ("preempted", "M0-6l6 6-6 6-6-6z"),
    ("unclaimed", "M-6-5h12l-6 11z"),
];

/// The span of time that the line covers.
#[derive(Clone, Copy)]
struct Scale {
    start: UnixMillis,
    now: UnixMillis,
}

impl Scale {
    fn length(self) -> u64 {
        self.now.0.saturating_sub(self.start.0).max(1)
    }

    fn place(self, time: UnixMillis) -> u64 {
        (time.0.saturating_sub(self.start.0).saturating_mul(WIDTH) / self.length()).min(WIDTH)
    }

    /// Returns round times with their labels.
    fn ticks(self) -> impl Iterator<Item = (u64, String)> {
        let least = self.length().div_ceil(MAX_TICKS * 1_000);
        let step = STEPS.into_iter().find(|step| *step >= least).unwrap_or(least.next_multiple_of(DAY));
        let form = match step {
            ..60 => "%T",
            60..DAY => "%R",
            _ => "%b %-d",
        };
        let first = self.start.0.div_ceil(step * 1_000);
        let times = (first..=first + MAX_TICKS).map(move |tick| UnixMillis(tick * step * 1_000));
        times.map(move |time| (self.place(time), text::time_as(time, form))).filter(|(at, _)| LABELLED.contains(at))
    }
}

fn percent(units: u64) -> String {
    format!("{}.{:02}%", units / 100, units % 100)
}

pub(super) fn section(holds: &Holds, now: UnixMillis) -> Html {
    let Some(start) = holds.list.last().map(|oldest| oldest.acquire_time) else { return html! {} };
    let scale = Scale { start, now };
    html! {
        h2 { "History" @if holds.list.len() == MAX_HOLDS { ": the last " (MAX_HOLDS) " holders" } }
        div.card.history {
            svg.timeline role="img" aria-label="Timeline of the holders in the table below" {
                rect.nobody y="18" width="100%" height="26" {}
                g { @for at in (0..holds.list.len()).rev() { (bar(holds, at, scale)) (gap(holds, at, scale)) } }
                g { @for at in (0..holds.list.len()).rev() { (end_mark(holds, at, scale)) } }
                g.axis {
                    @for (at, label) in scale.ticks() {
                        line x1=(percent(at)) x2=(percent(at)) y1="44" y2="50" {}
                        text x=(percent(at)) y="63" text-anchor="middle" { (label) }
                    }
                    text x="100%" y="63" text-anchor="end" { "now" }
                }
            }
            (legend())
        }
        p.muted.span {
            "The timeline covers the last " (text::between(start, now)) ", since " (text::date(start))
            ". Time without an active holder: "
            (text::span(holds.time_without_holder(now))) "."
        }
        (list(holds, now))
    }
}

/// Returns the bar of a hold. It is a picture of its own, which cuts the name off.
fn bar(holds: &Holds, at: usize, scale: Scale) -> Html {
    let hold = &holds.list[at];
    let from = scale.place(hold.acquire_time).min(WIDTH - MIN_HOLD_WIDTH);
    let width = scale.place(hold.end_time.unwrap_or(scale.now)).saturating_sub(from).max(MIN_HOLD_WIDTH);
    let name = if *hold.holder == *SHARED_HOLDER { "shared".into() } else { text::shown(&hold.holder) };
    html! {
        svg x=(percent(from)) y="18" width=(percent(width)) height="26" {
            title { (name) ": " (holds.ending(at).0) }
            rect.hold width="100%" height="100%" {}
            line y2="100%" {}
            @if width >= MIN_NAMED_WIDTH { text x="6" y="17" { (shortened(&name, width)) } }
        }
    }
}

/// Returns the time in which a holder had stopped but still owned the lease, with its cause.
fn gap(holds: &Holds, at: usize, scale: Scale) -> Html {
    let Some(end) = holds.list[at].end_time else { return html! {} };
    let gap_ms = holds.gap_after(at, scale.now);
    let stopped = UnixMillis(holds.next_grant(at, scale.now).0.saturating_sub(gap_ms));
    if end.0.saturating_sub(stopped.0) < MIN_GAP_MS {
        return html! {};
    }
    let width = scale.place(end).saturating_sub(scale.place(stopped)).max(MIN_HOLD_WIDTH);
    let cause = holds.cause(at);
    // The gap may cover the holder's name.
    let labels = [format!("{}: {cause}", text::shown(&holds.list[at].holder)), cause.to_owned()];
    let label = labels.into_iter().find(|label| width >= LETTER_WIDTH * (label.chars().count() as u64 + 2));
    html! {
        svg x=(percent(scale.place(end).saturating_sub(width))) y="18" width=(percent(width)) height="26" {
            title { (cause) ": " (text::span(gap_ms)) " without an active holder" }
            rect.silent width="100%" height="100%" {}
            @if let Some(label) = label { text x="6" y="17" { (label) } }
        }
    }
}

/// Leaves out the beginning of a name that is too long for its bar, because names often differ only at their ends.
fn shortened(name: &str, width: u64) -> String {
    let (length, room) = (name.chars().count(), (width / LETTER_WIDTH).saturating_sub(1) as usize);
    if length <= room {
        name.to_owned()
    } else {
        std::iter::once('…').chain(name.chars().skip(length - room + 1)).collect()
    }
}

fn end_mark(holds: &Holds, at: usize, scale: Scale) -> Html {
    let (hold, word) = (&holds.list[at], holds.ending(at).0);
    let (_, outline) = MARKS.into_iter().find(|(end, _)| *end == word).unwrap_or(MARKS[0]);
    html! {
        @if let Some(end) = hold.end_time {
            svg.mark x=(percent(scale.place(end))) y="8" {
                title { (word) ", " (text::date(end)) }
                path class=(word) d=(outline) {}
            }
        }
    }
}

fn legend() -> Html {
    html! {
        ul.legend aria-label="Legend" {
            @for (class, meaning) in [("hold", "held"), ("silent", "held, but the holder had stopped"), ("nobody", "not held")] {
                li { svg aria-hidden="true" { rect class=(class) width="100%" height="100%" {} } (meaning) }
            }
            @for (word, outline) in MARKS {
                li { svg viewBox="-7 -7 14 14" aria-hidden="true" { path class=(word) d=(outline) {} } (word) }
            }
        }
    }
}

fn list(holds: &Holds, now: UnixMillis) -> Html {
    let has_runs = (0..holds.list.len()).any(|at| holds.is_run(at));
    let rows = html! {
        @for (at, hold) in holds.list.iter().enumerate() {
            @let (word, why) = holds.ending(at);
            tr {
                td {
                    (holder_of_hold(&hold.holder))
                    @if let Some(user) = hold.principal.as_ref().filter(|_| *hold.holder != *SHARED_HOLDER) {
                        span.muted { " as " (holder(user)) }
                    }
                }
                @if has_runs {
                    td {
                        @if let Some(due) = holds.facts(at).due_time { (text::date(due)) }
                        @else if holds.is_run(at) { "requested" }
                        @if let Some(attempt @ 2..) = holds.note(at).map(|note| note.attempt) {
                            small { "attempt " (attempt) }
                        }
                    }
                }
                td { (text::date(hold.acquire_time)) }
                td { (text::between(hold.acquire_time, hold.end_time.unwrap_or(now))) }
                td {
                    @if holds.is_run(at) { (runs::result(holds, at)) " " }
                    (badge(word))
                    @if !has_runs {
                        @if holds.cause(at) != word && word != "preempted" { " " (badge(holds.cause(at))) }
                        " " span.muted { (why) }
                        @if let Some(explanation) = holds.explanation(at) { small.why { (explanation.known) " " (explanation.inferred) } }
                    }
                    @if let Some(it) = holds.result(at).filter(|it| !has_runs || it.failed || !it.message.is_empty()) {
                        small { (result(it)) }
                    }
                    @if let Some(renewal) = holds.last_renewal(at, now).filter(|_| !has_runs) { small { (renewal) } }
                }
                td { code { (hold.token) } }
            }
        }
    };
    let end = ("Outcome", if has_runs { "longer" } else { "wide" });
    let mut columns = vec![("Holder", ""), ("Acquired", "long"), ("Held for", "medium"), end, ("Token", "long")];
    if has_runs {
        columns.insert(1, ("Scheduled time", "long"));
    }
    table("History", &columns, &rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_in_a_short_bar_keeps_its_end() {
        assert_eq!([400, 800].map(|width| shortened("scheduler-2", width)), ["…er-2", "scheduler-2"]);
    }

    #[test]
    fn the_axis_has_a_few_round_times_at_any_length() {
        let labels = |seconds: u64| {
            let scale = Scale { start: UnixMillis(7_000), now: UnixMillis(7_000 + seconds * 1_000) };
            scale.ticks().map(|(_, label)| label).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(labels(0), "");
        assert_eq!(labels(50), "00:00:10 00:00:20 00:00:30 00:00:40 00:00:50");
        assert_eq!(labels(3 * 3_600), "00:30 01:00 01:30 02:00 02:30");
        assert_eq!(labels(400 * DAY), "Mar 9 May 15 Jul 21 Sep 26 Dec 2");
    }
}
