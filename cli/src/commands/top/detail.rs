//! Draws one lease with its subleases and its queue.

use jiff::Timestamp;
use ratatui::{
    Frame,
    layout::{
        Constraint::{Fill, Length},
        Layout, Rect,
    },
};
use tenure_client::v1::{Share, Waiter};

use super::{
    draw::{FAINT, PLAIN, WARNING, heading, hold, hold_columns, pane, priority, table, text},
    model::{Detail, Source},
};
use crate::{
    base::text::{age, duration, short},
    output::rows::dash,
};

pub(super) fn draw(frame: &mut Frame<'_>, area: Rect, source: &Source<Detail>, now: Timestamp) {
    let name = |detail: &Detail| format!("{}/{}", detail.lease.namespace, detail.lease.name);
    let Some((detail, area)) = pane(frame, area, "Lease", source, name) else { return };
    // The subleases leave the queue the room that it needs, up to a third.
    let room = area.height.saturating_sub(2);
    let for_queue = u16::try_from(detail.queue.len() + 2).unwrap_or(u16::MAX).min(room / 3);
    let wanted = if detail.lease.is_shared() { detail.subleases.len() + 2 } else { 0 };
    let height = u16::try_from(wanted).unwrap_or(u16::MAX).min(room - for_queue);
    let [first, second, third] = Layout::vertical([Length(2), Length(height), Fill(1)]).areas(area);
    let lease = std::iter::once(&detail.lease);
    table(frame, first, hold_columns(lease.clone()), lease.map(|lease| hold(lease, now)));
    subleases(frame, second, detail, now);
    queue(frame, third, detail);
}

fn subleases(frame: &mut Frame<'_>, area: Rect, detail: &Detail, now: Timestamp) {
    let at_least = if detail.partial { "at least " } else { "" };
    let usage = match detail.limit {
        Some(limit) => format!("{at_least}{} of {limit} used", detail.used),
        None => "readers without a limit".to_owned(),
    };
    let area = heading(frame, area, "Subleases", &format!("{} held, {usage}", detail.lease.subleases));
    let rows = detail.subleases.iter().map(|sublease| {
        let [holder, state, _, token, priority] = hold(sublease, now);
        let [number, weight] = [sublease.number, sublease.weight].map(|value| text(value.to_string(), PLAIN));
        let left = text(sublease.expires_at.map_or_else(dash, |end| age(now, end)), PLAIN);
        [number, holder, weight, state, left, token, priority]
    });
    let [holder, state, _, token, priority] = hold_columns(detail.subleases.iter());
    let columns = [("NUMBER", Length(6)), holder, ("WEIGHT", Length(6)), state, ("LEFT", Length(5)), token, priority];
    table(frame, area, columns, rows);
}

fn queue(frame: &mut Frame<'_>, area: Rect, detail: &Detail) {
    let area = heading(frame, area, "Queue", &format!("{} waiting", detail.waiters));
    if detail.queue.is_empty() {
        return frame.render_widget(text("Nobody waits for this lease.", FAINT), area);
    }
    let rows = detail.queue.iter().map(|waiter| {
        [
            text(&waiter.holder, PLAIN),
            text(wish(waiter.share), PLAIN),
            priority(waiter.priority),
            text(duration(waiter.waited.as_ref()).map_or_else(dash, short), PLAIN),
            text(note(waiter), WARNING),
        ]
    });
    let columns = [
        ("WAITER", Fill(1)),
        ("ASKS-FOR", Length(18)),
        ("PRIO", Length(5)),
        ("WAITED", Length(6)),
        ("NOTE", Length(9)),
    ];
    table(frame, area, columns, rows);
}

fn wish(share: Option<Share>) -> String {
    match share {
        None => "exclusive".to_owned(),
        Some(Share { limit: 0, .. }) => "reader".to_owned(),
        Some(Share { limit, weight }) => format!("weight {} of {limit}", weight.max(1)),
    }
}

const fn note(waiter: &Waiter) -> &'static str {
    match (waiter.detached, waiter.successor) {
        (true, _) => "DETACHED",
        (false, true) => "SUCCESSOR",
        (false, false) => "",
    }
}
