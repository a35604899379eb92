//! The table of jobs, each with the row of its last runs.

use maud::html;

use super::{
    Selection, link, nothing,
    runs::{self, MAX_EXAMINED, Runs},
    table,
};
use crate::{
    Replica,
    part::Part,
    screen::{Filter, JOB_STATES},
    text,
};

const PAGE_SIZE: usize = 25;
const MAX_RUNS: usize = 6;
const COLUMNS: [(&str, &str); 3] =
    [("Job", "longer"), ("State", "broad"), ("Recent runs, by scheduled time (UTC)", "")];

pub(crate) fn render(replica: &dyn Replica, filter: &Filter) -> Vec<Part> {
    let (leases, changes, now) = (replica.leases(), replica.changes(), replica.wall_time());
    let (wants_state, mut examined) = (JOB_STATES.contains(&&*filter.state), 0);
    let chosen = leases.iter().filter(runs::finder(&changes)).filter(filter.matcher()).filter(|lease| {
        let is_wanted = |state| text::job_state(state) == filter.state;
        !wants_state || runs::states(replica, lease, now, &mut examined).into_iter().any(is_wanted)
    });
    let selection = Selection::of(chosen, filter, PAGE_SIZE);
    let rows = html! {
        @for (lease, runs) in selection.page.iter().filter_map(|it| Some((it.key(), Runs::look_up(replica, it)?))) {
            @let (word, next) = runs.state(now);
            tr {
                td { (link(lease)) small { (runs.schedule()) } }
                td {
                    (word) small { (next) }
                    @if let Some(job) = runs.job().filter(|job| job.has_schedules()) {
                        small { (text::counted(job.runners(now).count() as u64, "runner")) }
                    }
                }
                td { (runs.row(MAX_RUNS, now)) }
            }
        }
    };
    let list = match selection.total {
        0 => nothing("job", "tenure cron my-job @hourly -- ./job"),
        _ => table("Jobs", &COLUMNS, &rows),
    };
    let pager = html! {
        (selection.pager(filter))
        @if examined > MAX_EXAMINED {
            span.muted { "Only " (text::count(MAX_EXAMINED as u64)) " jobs were checked. Narrow the filter." }
        }
    };
    vec![Part::new("pager", pager), Part::new("", list)]
}
