"""A job that the application removes or pauses in APScheduler raises no alert."""

from datetime import timedelta

import pytest
import test_schedules
from support import TIMEOUT, until
from test_schedules import now

pytestmark = pytest.mark.frameworks
scheduler = test_schedules.scheduler

CHANGES = {
    "remove": lambda it: it.remove_job("a"),
    "pause": lambda it: it.pause_job("a"),
    "remove all": lambda it: it.remove_all_jobs(),
}


def run_in_the_past(it, minutes, work=list):
    """Runs a job for a time so long ago that its next run is overdue."""
    tomorrow = now() + timedelta(days=1)
    job = it.add_job(work, "cron", minute="*", id="a", next_run_time=tomorrow, misfire_grace_time=None)
    it._lookup_executor("default").submit_job(
        job, [now().replace(second=0, microsecond=0) - timedelta(minutes=minutes)]
    )
    assert it.events.get(timeout=TIMEOUT).exception is None


def becomes(client, state):
    until(lambda: (lease := client.get("shop.a")) and not lease.held and lease.job_state == state)


@pytest.mark.parametrize("change", CHANGES)
def test_an_unscheduled_job_is_not_expected_until_any_process_runs_it_again(scheduler, client, change):
    it = scheduler()
    run_in_the_past(it, 10)
    becomes(client, "OVERDUE")
    CHANGES[change](it)
    becomes(client, "IDLE")
    run_in_the_past(scheduler(), 5)
    becomes(client, "OVERDUE")


@pytest.mark.parametrize("at_least_once", [False, True])
def test_a_job_can_remove_itself(scheduler, client, at_least_once):
    it = scheduler(at_least_once=at_least_once)
    run_in_the_past(it, 10, lambda: it.remove_job("a"))
    becomes(client, "IDLE")


def test_a_job_that_is_added_again_is_overdue_if_it_does_not_run(scheduler, client):
    it = scheduler()
    run_in_the_past(it, 10)
    it.pause()
    it.remove_job("a")
    becomes(client, "IDLE")
    it.add_job(list, "cron", minute="*", id="a", next_run_time=now() - timedelta(minutes=2))
    becomes(client, "OVERDUE")
