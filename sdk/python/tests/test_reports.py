"""What the modules for frameworks tell the cluster of their jobs, and what a pause in Tenure does to them."""

import asyncio
import json
import threading
import urllib.request
from datetime import timedelta

import pytest
import test_schedules
from support import TIMEOUT, queue_of, until
from test_schedules import DAY, now, run_until

import tenure
from tenure.integrations._records import LastRun

pytestmark = pytest.mark.frameworks
scheduler, beat = test_schedules.scheduler, test_schedules.beat

SECOND, MINUTE = timedelta(seconds=1), timedelta(minutes=1)
BOTH_MODES = pytest.mark.parametrize("at_least_once", [False, True])
ALL_MODES = pytest.mark.parametrize("at_least_once, max_instances", [(False, 1), (False, 2), (True, 1)])


@pytest.fixture
def api(cluster, namespace):
    """Returns a function that calls the HTTP API for a lease, because the SDK has no calls for operators."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def call(path, **fields):
        url = f"{cluster.urls[0]}/v1/namespaces/{namespace}/leases/{path}"
        body = json.dumps(fields).encode() if fields else None
        with opener.open(urllib.request.Request(url, body, {"content-type": "application/json"})) as answer:
            return json.load(answer)["lease"]

    return call


def settled(client, name):
    """Waits until a job has a result and is free."""
    return until(lambda: (lease := client.get(name)) and lease.results and not lease.held and lease)


def expect_at(client, name, due):
    """Leaves a job whose run of yesterday has announced this due time."""
    with client.once(name, due - DAY) as run:
        run.set_next_due(due)


def is_near(time, wanted):
    return abs(time - wanted) < timedelta(seconds=TIMEOUT)


@ALL_MODES
@pytest.mark.parametrize("kind", ["thread", "coroutine"])
def test_apscheduler_reports_a_failure_and_then_a_success(scheduler, client, at_least_once, max_instances, kind):
    from apscheduler.schedulers.asyncio import AsyncIOScheduler

    divisor = [0]

    async def coroutine():
        return 1 / divisor[0]

    async def main():
        it = scheduler(*[AsyncIOScheduler] * (kind == "coroutine"), at_least_once=at_least_once, duration=3)
        function = coroutine if kind == "coroutine" else lambda: 1 / divisor[0]
        it.add_job(function, "interval", seconds=2, id="a", max_instances=max_instances)
        lease = await asyncio.to_thread(until, lambda: (found := client.get("shop.a")) and found.results and found)
        assert (lease.job_state, lease.results.last.message) == ("FAILING", "ZeroDivisionError")
        divisor[0] = 1
        await asyncio.to_thread(until, lambda: not client.get("shop.a").results.failures)
        lease = client.get("shop.a")
        assert lease.next_due_time == lease.done_until + 2 * SECOND
        it.shutdown()
        await asyncio.sleep(0)

    asyncio.run(main())


@ALL_MODES
def test_a_late_run_is_the_announced_one_and_names_the_next(scheduler, client, at_least_once, max_instances):
    expect_at(client, "shop.a", due := (now() - 20 * SECOND).replace(microsecond=0))
    it = scheduler(at_least_once=at_least_once)
    it.add_job(list, "interval", days=1, id="a", next_run_time=(time := now()), max_instances=max_instances)
    assert it.events.get(timeout=TIMEOUT).exception is None
    lease = settled(client, "shop.a")
    assert (lease.done_until, lease.next_due_time) == (due, time.replace(microsecond=0) + DAY)


@ALL_MODES
def test_an_extra_run_moves_the_next_due_time_of_an_interval(scheduler, client, api, at_least_once, max_instances):
    expect_at(client, "shop.a", now() + 60 * MINUTE)
    it = scheduler(at_least_once=at_least_once)
    it.add_job(list, "interval", days=1, id="a", max_instances=max_instances).modify(next_run_time=now())
    assert it.events.get(timeout=TIMEOUT).exception is None
    assert is_near(settled(client, "shop.a").next_due_time, now() + DAY)
    assert "runners" not in api("shop.a")["job"]


def test_a_job_is_late_only_after_its_jitter_and_a_restart_of_its_interval(scheduler, client, api):
    it = scheduler()
    it.add_job(list, "cron", year=2200, month=1, day="1,2", jitter=600, id="cron", next_run_time=now())
    it.add_job(list, "interval", days=1, id="interval", next_run_time=now())
    settled(client, "shop.cron")
    planned = api("shop.cron")["job"]["next"]
    assert (planned["dueTime"], planned["startBy"]) == ("2200-01-01T00:00:00Z", "2200-01-01T00:10:00Z")
    due = settled(client, "shop.interval").next_due_time
    assert api("shop.interval")["job"]["next"]["startBy"] == f"{due + DAY:%Y-%m-%dT%H:%M:%SZ}"


def test_a_job_that_the_scheduler_drops_is_overdue_until_it_is_paused_or_deleted(scheduler, client, api):
    from apscheduler.triggers.cron import CronTrigger

    it, start = scheduler(), now().replace(second=0, microsecond=0) - 10 * MINUTE
    job = it.add_job(list, CronTrigger(minute="*"), id="a", next_run_time=None, misfire_grace_time=None)
    # The scheduler has made a run ten minutes ago, and has paused the job since.
    it._lookup_executor("default").submit_job(job, [start])
    assert it.events.get(timeout=TIMEOUT).exception is None
    assert settled(client, "shop.a").job_state == "OVERDUE"
    api("shop.a/job", action="PAUSE")
    assert client.get("shop.a").job_state == "PAUSED"
    client.delete("shop.a")
    # The run of the next minute must not meet this one.
    until(lambda: now().second < 50)
    job.modify(next_run_time=now())
    assert it.events.get(timeout=TIMEOUT).exception is None
    assert settled(client, "shop.a").job_state == "IDLE"


def test_the_last_run_of_a_trigger_leaves_no_due_time(scheduler, client):
    it = scheduler()
    it.add_job(list, "interval", seconds=2, end_date=now() + 5 * SECOND, id="a")
    until(lambda: not it.get_jobs())
    until(lambda: not (lease := settled(client, "shop.a")).next_due_time and lease.job_state == "IDLE")


def test_a_single_date_has_a_result_and_is_no_job(scheduler, client):
    scheduler().add_job(lambda: 1 / 0, id="a")
    lease = settled(client, "shop.a")
    assert (lease.results.failures, lease.job_state, lease.done_until) == (1, "", None)


def test_a_run_that_a_shutdown_cuts_short_has_failed(scheduler, client):
    from apscheduler.schedulers.asyncio import AsyncIOScheduler

    async def main():
        it, begun = scheduler(AsyncIOScheduler), asyncio.Event()

        async def endless():
            begun.set()
            await asyncio.Event().wait()

        it.add_job(endless, "interval", days=1, id="a", next_run_time=now())
        await asyncio.wait_for(begun.wait(), TIMEOUT)
        assert client.get("shop.a").job_state == "RUNNING"
        it.shutdown()
        return await asyncio.to_thread(settled, client, "shop.a")

    lease = asyncio.run(main())
    assert lease.results.last.message == "interrupted" and is_near(lease.next_due_time, now() + DAY)


@ALL_MODES
def test_a_pause_in_tenure_holds_apscheduler_back(scheduler, client, api, caplog, at_least_once, max_instances):
    caplog.set_level("INFO")
    # A failure comes before the pause among the states of the job.
    with client.once("shop.a", now() - DAY) as run:
        run.set_result(tenure.HoldResult.failure())
    api("shop.a/job", action="PAUSE")
    it, ran = scheduler(at_least_once=at_least_once), threading.Event()
    it.add_job(ran.set, "interval", seconds=1, id="a", max_instances=max_instances)
    until(lambda: caplog.text.count("paused in Tenure") >= 2)
    assert not ran.is_set() and it.events.empty()
    api("shop.a/job", action="RESUME")
    assert ran.wait(TIMEOUT)
    until(lambda: client.get("shop.a").job_state == "IDLE")


@BOTH_MODES
def test_beat_reports_whether_it_has_sent_a_task(beat, client, at_least_once):
    from celery.schedules import crontab

    for name in "a", "yearly":
        assert LastRun(client, f"shop.{name}").advance(now() - 400 * DAY)
    yearly = crontab(minute=30, hour=2, day_of_month=1, month_of_year=3)
    it = beat(at_least_once, a={"schedule": DAY}, yearly={"schedule": yearly})
    it.before_publish = lambda: 1 / 0
    it.tick()
    lease = settled(client, "shop.a")
    assert (lease.job_state, lease.results.last.message, lease.done_until) == ("FAILING", "not sent", None)
    it.before_publish = lambda: None
    run_until(it, lambda: len(it.sent) == 2)
    lease = settled(client, "shop.a")
    assert (lease.job_state, lease.results.last.message) == ("IDLE", "sent")
    assert is_near(lease.next_due_time, now() + DAY)
    due = settled(client, "shop.yearly").next_due_time
    assert f"{due:%m-%d %H:%M:%S}" == "03-01 02:30:00" and now() < due < now() + 366 * DAY


@BOTH_MODES
def test_beat_makes_up_no_run_of_a_pause(beat, client, api, at_least_once):
    expect_at(client, "shop.a", now() - MINUTE)
    assert LastRun(client, "shop.a").advance(now() - DAY - MINUTE)
    api("shop.a/job", action="PAUSE")
    it = beat(at_least_once, a={"schedule": DAY})
    it.tick()
    api("shop.a/job", action="RESUME")
    later = beat(at_least_once, a={"schedule": DAY})
    for _ in range(3):
        it.tick()
        later.tick()
    assert it.sent == later.sent == []


@pytest.mark.parametrize("refused", ["read", "acquire"])
def test_runs_go_on_where_the_cluster_refuses_their_reports(scheduler, beat, client, caplog, monkeypatch, refused):
    from tenure.integrations import _runs

    async def refuse(*_):
        raise tenure.Refused("the policy does not allow it", "PERMISSION_DENIED")

    monkeypatch.setattr(_runs.jobs if refused == "read" else _runs, refused, refuse)
    it, sender = scheduler(), beat(b={"schedule": 1})
    it.add_job(lambda: tenure.current_lease().name, "interval", seconds=1, id="a")
    run_until(sender, lambda: len(sender.sent) >= 2)
    # On a busy machine a run can take over a second, and APScheduler then reports that it skipped the next one.
    events = (it.events.get(timeout=TIMEOUT) for _ in range(30))
    results = (event.retval for event in events if getattr(event, "retval", None) or getattr(event, "exception", None))
    assert [next(results), next(results)] == ["shop.a"] * 2
    assert caplog.text.count("does not show them") == (2 if refused == "acquire" else 0)


@pytest.fixture
def command(python, namespace):
    """Returns a function that starts a Django command with some attributes. It prints `ran` and divides by `by`."""

    def start(*args, by=1, **attributes):
        code = f"""if True:
            import django, sys
            from django.conf import settings
            from tenure.integrations.django import SingletonCommand
            settings.configure(TENURE={{"namespace": {namespace!r}}})
            django.setup()

            def handle(self, **_):
                print("ran", flush=True)
                1 / {by}

            Command = type("Command", (SingletonCommand,), {{"lease_name": "work", "handle": handle, **{attributes}}})
            Command().run_from_argv(["manage.py", "work", *sys.argv[1:]])
        """
        return python("-c", code, *args)

    return start


@pytest.mark.parametrize("kind", [{}, {"min_interval": 1}, {"min_interval": 1, "at_least_once": True}])
def test_a_django_command_reports_its_results_and_obeys_a_pause(command, client, api, kind):
    def run(**options):
        until(lambda: now() > began[0] + 2 * SECOND)
        output = command(max_interval=3600, **kind, **options).stdout.read()
        began[0] = now()
        return output

    began = [now() - DAY]
    assert run(by=0) == "ran\n"
    lease = settled(client, "work")
    assert (lease.job_state, lease.results.last.message) == ("FAILING", "ZeroDivisionError")
    assert run() == "ran\n"
    lease = settled(client, "work")
    assert lease.job_state == "IDLE" and is_near(lease.next_due_time, now() + 60 * MINUTE)
    api("work/job", action="PAUSE")
    assert run() == ""


def test_the_min_interval_of_a_late_django_command_counts_from_its_start(command, client):
    expect_at(client, "work", now() - 30 * SECOND)
    began = now().replace(microsecond=0)
    assert command(min_interval=30, max_interval=3600, at_least_once=True).stdout.read() == "ran\n"
    assert client.get("work").done_until >= began


def test_a_django_command_that_is_skipped_ends_no_failure(command, client):
    assert command(by=0, min_interval=600).stdout.read() == "ran\n"
    assert command(min_interval=600).stdout.read() == ""
    lease = settled(client, "work")
    assert (lease.job_state, lease.next_due_time, len(client.history("work"))) == ("FAILING", None, 1)


@pytest.mark.parametrize("has_failed", [False, True])
def test_a_standby_that_is_skipped_leaves_no_run_open_and_the_state_as_it_is(command, client, has_failed):
    with client.once("work", now() - MINUTE) as run:
        assert LastRun(client, "work").advance(now())
        standby = command("--wait-for-lease", min_interval=600)
        until(lambda: queue_of(client, "work"))
        run.set_result(tenure.HoldResult(has_failed))
    assert standby.stdout.read() == ""
    assert all(hold.done for hold in client.history("work"))
    assert client.get("work").job_state == ("FAILING" if has_failed else "IDLE")


@BOTH_MODES
def test_a_django_command_keeps_the_lease_that_releases_use(command, client, at_least_once):
    assert command(lease_name="Send mail", min_interval=600, at_least_once=at_least_once).stdout.read() == "ran\n"
    name = tenure.safe_name("Send mail")
    assert settled(client, tenure.safe_name(name) if at_least_once else name).job_state == "IDLE"


def test_a_django_command_that_has_waited_is_a_run(command, client):
    with client.lease("work"):
        standby = command("--wait-for-lease", max_interval=3600)
        until(lambda: queue_of(client, "work"))
    assert standby.stdout.read() == "ran\n"
    assert is_near(settled(client, "work").next_due_time, now() + 60 * MINUTE)
