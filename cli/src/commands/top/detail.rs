//! Draws one lease with its subleases, shards or runs, and its queue.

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
    draw::{BAD, FAINT, GOOD, PLAIN, WARNING, heading, hold, hold_columns, next, pane, priority, table, text},
    model::{Detail, Source},
};
use crate::{
    base::text::{age, between, duration, short, timestamp, to_the_second},
    output::{results, rows::dash},
};

pub(super) fn draw(frame: &mut Frame<'_>, area: Rect, source: &Source<Detail>, now: Timestamp) {
    let name = |detail: &Detail| format!("{}/{}", detail.lease.namespace, detail.lease.name);
    let Some((detail, area)) = pane(frame, area, "Lease", source, name) else { return };
    // The subleases leave the queue the room that it needs, up to a third.
    let room = area.height.saturating_sub(2);
    let for_queue = u16::try_from(detail.queue.len() + 2).unwrap_or(u16::MAX).min(room / 3);
    let wanted = match &detail.lease {
        lease if lease.is_shared() => detail.subleases.len() + detail.workers.len() + 2,
        lease if lease.schedule.is_some() => detail.holds.len() + 2,
        _ => 0,
    };
    let height = u16::try_from(wanted).unwrap_or(u16::MAX).min(room - for_queue);
    let [first, second, third] = Layout::vertical([Length(2), Length(height), Fill(1)]).areas(area);
    let lease = std::iter::once(&detail.lease);
    table(frame, first, hold_columns(lease.clone()), lease.map(|lease| hold(lease, now)));
    match &detail.lease {
        lease if lease.shards > 0 => shards(frame, second, detail),
        lease if lease.is_shared() => subleases(frame, second, detail, now),
        _ => runs(frame, second, detail, now),
    }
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

fn shards(frame: &mut Frame<'_>, area: Rect, detail: &Detail) {
    let (held, all) = (detail.lease.subleases, detail.lease.shards);
    let read = if detail.partial { "; the list is truncated" } else { "" };
    let failing = detail.lease.group.unwrap_or_default().failing;
    let summary =
        format!("{held} of {all} held, {} without a holder, {failing} failing{read}", all.saturating_sub(held));
    let area = heading(frame, area, "Shards", &summary);
    let rows = detail.workers.iter().map(|(worker, shards)| {
        let numbers: Vec<_> = shards.numbers.iter().map(u32::to_string).collect();
        let more = if shards.count as usize > numbers.len() { " …" } else { "" };
        let yielding =
            if shards.yielding == 0 { text(dash(), PLAIN) } else { text(shards.yielding.to_string(), WARNING) };
        [text(worker, PLAIN), text(shards.count.to_string(), PLAIN), yielding, text(numbers.join(" ") + more, PLAIN)]
    });
    table(
        frame,
        area,
        [("WORKER", Fill(1)), ("SHARDS", Length(6)), ("YIELDING", Length(8)), ("NUMBERS", Fill(2))],
        rows,
    );
}

fn runs(frame: &mut Frame<'_>, area: Rect, detail: &Detail, now: Timestamp) {
    let is_published = detail.lease.schedule.as_ref().is_some_and(|schedule| schedule.next_due.is_some());
    let summary = if is_published { format!("next {}", next(&detail.lease, now)) } else { String::new() };
    let area = heading(frame, area, "Runs", &summary);
    let rows = detail.holds.iter().filter_map(|hold| {
        let due =
            if hold.request > 0 { "requested".to_owned() } else { to_the_second(timestamp(hold.due_time.as_ref())?) };
        let end = timestamp(hold.end_time.as_ref());
        let took = timestamp(hold.acquire_time.as_ref()).map_or_else(dash, |began| between(began, end.unwrap_or(now)));
        let result = match (hold.done, end) {
            (true, _) => text("COMPLETED", GOOD),
            (false, None) => text("RUNNING", PLAIN),
            (false, Some(_)) => text("NOT COMPLETED", BAD),
        };
        let failure = hold.result.as_ref().filter(|result| result.failed);
        let result = failure.map_or(result, |failure| text(results::words(failure), BAD));
        Some([text(due, PLAIN), text(&hold.holder, PLAIN), text(took, PLAIN), result])
    });
    table(frame, area, [("DUE", Length(20)), ("HOLDER", Fill(1)), ("TOOK", Length(6)), ("RESULT", Fill(2))], rows);
}

fn queue(frame: &mut Frame<'_>, area: Rect, detail: &Detail) {
    let is_group = detail.lease.shards > 0;
    let (name, word) = if is_group { ("Workers", "in the group") } else { ("Queue", "waiting") };
    let area = heading(frame, area, name, &format!("{} {word}", detail.lease.waiters));
    if detail.queue.is_empty() {
        return frame.render_widget(text("This lease has no waiters.", FAINT), area);
    }
    let rows = detail.queue.iter().map(|waiter| {
        [
            text(&waiter.holder, PLAIN),
            text(if is_group { "shards".to_owned() } else { wish(waiter.share) }, PLAIN),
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
        (false, false) if waiter.left_out => "LEFT OUT",
        (false, false) => "",
    }
}
