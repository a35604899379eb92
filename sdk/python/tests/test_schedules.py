"""Scheduled runs that must be made, or else be reported. The schedulers run in the process of the test."""

import asyncio
import os
import queue
import signal
import threading
import time
from datetime import datetime, timedelta, timezone

import pytest
from support import TIMEOUT, queue_of, until

import tenure
from tenure.integrations._records import LastRun

pytestmark = pytest.mark.frameworks

DAY = timedelta(days=1)


def now():
    return datetime.now(timezone.utc)


@pytest.fixture
def scheduler(client):
    """Returns a function that starts an APScheduler, whose `events` has the ends of its runs."""
    from apscheduler import events
    from apscheduler.schedulers.background import BackgroundScheduler

    from tenure.integrations.apscheduler import TenureExecutor

    made = []

    def start(kind=BackgroundScheduler, client=client, **options):
        executors = {"default": TenureExecutor("shop", client, **options)}
        made.append(it := kind(executors=executors, timezone="UTC", job_defaults={"misfire_grace_time": TIMEOUT}))
        it.events = queue.Queue()
        it.add_listener(
            it.events.put, events.EVENT_JOB_EXECUTED | events.EVENT_JOB_ERROR | events.EVENT_JOB_MAX_INSTANCES
        )
        it.start()
        return it

    yield start
    for it in made:
        if it.running:
            it.shutdown()


async def loop_and_lease():
    await asyncio.sleep(0)
    return asyncio.get_running_loop(), tenure.current_lease().name


def test_a_coroutine_job_runs_on_the_loop_of_its_scheduler_and_ends_with_it(scheduler, client):
    from apscheduler.schedulers.asyncio import AsyncIOScheduler

    async def main():
        it, begun = scheduler(AsyncIOScheduler), asyncio.Event()
        it.add_job(loop_and_lease, id="a")
        assert (await asyncio.to_thread(it.events.get, timeout=TIMEOUT)).retval == (
            asyncio.get_running_loop(),
            "shop.a",
        )

        async def endless():
            begun.set()
            await asyncio.Event().wait()

        it.add_job(endless, id="b")
        await asyncio.wait_for(begun.wait(), TIMEOUT)
        it.shutdown()
        await asyncio.to_thread(until, lambda: not client.get("shop.b").held)

    asyncio.run(main())


@pytest.mark.parametrize("function", [loop_and_lease, lambda: loop_and_lease()], ids=["direct", "wrapped"])
def test_a_coroutine_job_of_a_scheduler_without_a_loop_runs(scheduler, function):
    it = scheduler()
    it.add_job(function, id="a")
    assert it.events.get(timeout=TIMEOUT).retval[1] == "shop.a"


def test_a_coroutine_job_keeps_its_lease_until_its_threads_have_ended(scheduler, client):
    held = []

    def step():
        time.sleep(1)
        held.append(client.get("shop.job").held)

    async def job():
        asyncio.get_running_loop().run_in_executor(None, step)

    it = scheduler()
    it.add_job(job, id="job")
    assert it.events.get(timeout=TIMEOUT).exception is None and held == [True]


def test_a_generator_job_is_refused_and_not_recorded(scheduler, client, caplog):
    scheduler().add_job(lambda: (yield), id="a")
    until(lambda: "is a generator" in caplog.text)
    assert LastRun(client, "shop.a").time is None


@pytest.mark.parametrize("trigger", [{"trigger": "interval", "days": 1}, {"trigger": "cron", "year": 2200}])
def test_run_now_runs_although_the_job_has_just_run(scheduler, client, trigger):
    assert LastRun(client, "shop.a").advance(now())
    it = scheduler()
    job = it.add_job(lambda: "ran", id="a", **trigger)
    for _ in range(2):
        job.modify(next_run_time=now())
        assert it.events.get(timeout=TIMEOUT).retval == "ran"


def test_a_first_run_at_the_start_of_each_process_is_made_once_and_the_others_say_so(scheduler, caplog):
    first, second = scheduler(), scheduler()
    first.add_job(lambda: "ran", "interval", days=1, id="a", next_run_time=now())
    assert first.events.get(timeout=TIMEOUT).retval == "ran"
    second.add_job(lambda: "ran", "interval", days=1, id="a", next_run_time=now())
    until(lambda: "extra run" in caplog.text)
    assert second.events.empty()


def test_a_run_that_is_skipped_for_a_running_one_or_an_outage_is_an_event(scheduler, client, connect):
    from apscheduler.events import EVENT_JOB_MAX_INSTANCES

    it, cut_off = scheduler(), scheduler(client=connect())
    with client.lease("shop.a"):
        it.add_job(print, id="a")
        assert it.events.get(timeout=TIMEOUT).code == EVENT_JOB_MAX_INSTANCES
    cut_off._lookup_executor("default")._client.close()
    cut_off.add_job(print, id="a")
    assert isinstance(cut_off.events.get(timeout=TIMEOUT).exception, tenure.TenureError)


def test_a_job_runs_again_after_a_record_in_the_future(scheduler, client, caplog):
    assert LastRun(client, "shop.a").advance(now() + DAY)
    it = scheduler()
    it.add_job(lambda: "ran", "interval", seconds=1, id="a")
    until(lambda: getattr(it.events.get(timeout=TIMEOUT), "retval", None))
    assert "Check the clocks" in caplog.text and LastRun(client, "shop.a").time < now()


def test_with_at_least_once_a_standby_repeats_a_job_that_has_raised(scheduler, client, caplog):
    caplog.set_level("INFO")
    failing, standby, late = (scheduler(at_least_once=True) for _ in range(3))
    begun, may_fail = threading.Event(), threading.Event()
    daily = {"trigger": "interval", "days": 1, "id": "a"}

    def fail():
        begun.set()
        may_fail.wait(TIMEOUT)
        raise ArithmeticError

    failing.add_job(fail, next_run_time=now() - timedelta(seconds=3), **daily)
    assert begun.wait(TIMEOUT)
    due = client.get("shop.a").due_time
    job = standby.add_job(lambda: tenure.current_lease().due_time, next_run_time=now(), **daily)
    until(lambda: queue_of(client, "shop.a"))
    may_fail.set()
    assert isinstance(failing.events.get(timeout=TIMEOUT).exception, ArithmeticError)
    repeated = standby.events.get(timeout=TIMEOUT).retval
    assert due <= repeated == client.get("shop.a").done_until

    late.add_job(print, next_run_time=now(), **daily)
    until(lambda: "another process has completed it" in caplog.text)
    job.modify(next_run_time=now())
    assert standby.events.get(timeout=TIMEOUT).retval > repeated
    assert late.events.empty() and LastRun(client, "shop.a").time is None


@pytest.mark.parametrize("has_loop", [False, True])
def test_with_at_least_once_only_a_coroutine_that_returns_is_completed(scheduler, client, has_loop):
    from apscheduler.schedulers.asyncio import AsyncIOScheduler

    async def divide(by):
        return 1 / by

    async def main():
        it = scheduler(*[AsyncIOScheduler] * has_loop, at_least_once=True, duration=3)
        for by in 0, 1:
            it.add_job(divide, args=[by], id=f"by-{by}")
            assert (await asyncio.to_thread(it.events.get, timeout=TIMEOUT)).retval == (by or None)
            await asyncio.to_thread(until, lambda by=by: not client.get(f"shop.by-{by}").held)
            assert [hold.done for hold in client.history(f"shop.by-{by}")] == [bool(by)]
        it.shutdown()
        await asyncio.sleep(0)

    asyncio.run(main())


def test_a_standby_ends_with_its_scheduler(scheduler, client):
    it = scheduler(at_least_once=True)
    with client.lease("shop.a"):
        it.add_job(print, id="a")
        until(lambda: queue_of(client, "shop.a"))
        it.shutdown()
    assert it.events.empty() and client.get("shop.a").done_until is None


def test_a_record_in_the_future_stands_while_its_writer_goes_on(client):
    def may_run():
        return LastRun(client, "a").may_be_overruled(now(), lambda _: True)

    for _ in range(3):
        assert LastRun(client, "a").advance(now() + DAY)
        assert [may_run(), may_run()] == [False, False]
    assert may_run()


@pytest.fixture
def beat(cluster, namespace):
    """Returns a function that makes a Celery beat. Its `sent` has the names of the tasks that it has published."""
    from celery import Celery

    from tenure.integrations.celery import TenureScheduler

    made = []

    def make(at_least_once=False, **schedule):
        app = Celery("shop", broker="memory://", set_as_current=False)
        app.conf.tenure_client = {"urls": cluster.urls, "namespace": namespace}
        app.conf.tenure_at_least_once = at_least_once
        app.conf.result_expires = None
        app.conf.beat_schedule = {name: {"task": name, **entry} for name, entry in schedule.items()}

        class Producer(app.amqp.Producer):
            def publish(self, *args, headers, **kwargs):
                it.before_publish()
                super().publish(*args, headers=headers, **kwargs)
                it.sent.append(headers["task"])

        made.append(it := TenureScheduler(app, Producer=Producer))
        it.sent, it.before_publish = [], lambda: None
        return it

    yield make
    for it in made:
        it.close()


def run_until(it, condition):
    """Ticks as the service of Celery does, which sleeps for as long as the scheduler says."""
    deadline = time.monotonic() + TIMEOUT
    while True:
        pause = it.tick()
        if condition():
            return
        assert time.monotonic() + pause < deadline, "the condition has not come true"
        time.sleep(pause)


def test_a_run_that_one_beat_cannot_send_is_sent_by_another(beat, client):
    assert LastRun(client, "shop.a").advance(now() - DAY)
    cut_off, healthy = beat(a={"schedule": DAY}), beat(a={"schedule": DAY})

    def lose_broker():
        # The other one sees the record while the run seems to be on its way.
        healthy.tick()
        raise ConnectionResetError

    cut_off.before_publish = lose_broker
    cut_off.tick()
    assert cut_off.sent == healthy.sent == []
    run_until(healthy, lambda: healthy.sent)
    cut_off.before_publish = lambda: None
    run_until(cut_off, lambda: cut_off.schedule["a"].last_run_at > now() - DAY)
    assert (cut_off.sent, healthy.sent) == ([], ["a"])


def test_with_at_least_once_a_run_is_sent_again_until_a_beat_has_completed_it(beat, client):
    assert LastRun(client, "shop.a").advance(before := now() - DAY)
    cut_off, stalled, healthy = (beat(True, a={"schedule": DAY}, new={"schedule": DAY}) for _ in range(3))

    def lose_broker():
        healthy.tick()
        raise ConnectionResetError

    cut_off.before_publish = lose_broker
    cut_off.tick()
    assert cut_off.sent == healthy.sent == []
    # To the cluster this is a process that dies after it has sent the task.
    stalled.before_publish = lambda: client.revoke("shop.a")
    stalled.tick()
    assert stalled.sent == ["a"] and client.get("shop.a").done_until is None
    run_until(healthy, lambda: healthy.sent)
    later = beat(True, a={"schedule": DAY})
    assert later.tick() > 60 and healthy.tick() > 60
    assert (healthy.sent, later.sent) == (["a"], [])
    assert [hold.done for hold in client.history("shop.a")] == [True, False, False]
    assert LastRun(client, "shop.a").time == before


def test_an_entry_that_raises_stops_no_other(beat, client, caplog):
    from celery.beat import BeatLazyFunc
    from celery.schedules import schedule

    class Broken(schedule):
        def is_due(self, _):
            raise ArithmeticError

    client.put("shop.damaged.last-run", annotations={"tenure.dev/last-run": "yesterday"})
    assert LastRun(client, "shop.lazy").advance(before := now() - DAY)
    lazy = {"schedule": DAY, "args": [BeatLazyFunc(lambda: 1 / 0)]}
    it = beat(broken={"schedule": Broken(1)}, damaged={"schedule": 1}, lazy=lazy, good={"schedule": 0.2})
    run_until(it, lambda: len(it.sent) >= 2)
    assert set(it.sent) == {"good"} and LastRun(client, "shop.lazy").time == before
    assert all(f"The entry {name} has failed" in caplog.text for name in ("broken", "damaged", "lazy"))


def test_beat_sends_again_after_a_record_in_the_future(beat, client, caplog):
    assert LastRun(client, "shop.a").advance(now() + DAY)
    it = beat(a={"schedule": 0.5})
    run_until(it, lambda: len(it.sent) >= 2)
    assert "Check the clocks" in caplog.text


def test_a_signal_ends_beat_only_after_the_recorded_run_is_sent(beat, client):
    assert LastRun(client, "shop.a").advance(now() - DAY)
    it = beat(a={"schedule": DAY})
    it.before_publish = lambda: os.kill(os.getpid(), signal.SIGTERM) or time.sleep(0.1)
    earlier = signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        with pytest.raises(KeyboardInterrupt):
            it.tick()
    finally:
        signal.signal(signal.SIGTERM, earlier)
    assert it.sent == ["a"]


def test_a_django_command_is_not_lost_to_a_failed_check_or_a_wrong_clock(python, client, namespace):
    code = f"""if True:
        import contextlib, datetime, django, tenure
        from django.conf import settings
        from django.core.management import CommandError, call_command
        from tenure.integrations._records import LastRun
        from tenure.integrations.django import SingletonCommand
        settings.configure(TENURE={{"namespace": {namespace!r}}})
        django.setup()

        class Command(SingletonCommand):
            lease_name, min_interval = "work", datetime.timedelta(hours=1)
            def check(self, **_):
                raise CommandError("this host is broken")
            def handle(self, **_):
                return "ran"

        with contextlib.suppress(CommandError):
            call_command(Command(), skip_checks=False)
        for options in {{}}, {{}}, {{"ignore_min_interval": True}}:
            print(call_command(Command(), stdout=__import__("io").StringIO(), **options))
        future = datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(days=1)
        LastRun(tenure.Client(**settings.TENURE), "work").advance(future)
        Command.min_interval = 0.000001
        for _ in range(3):
            print(call_command(Command(), stdout=__import__("io").StringIO()))
    """
    assert python("-c", code).stdout.read().split() == ["ran", "None", "ran", "None", "None", "ran"]


def test_with_at_least_once_a_standby_runs_the_django_command_of_a_killed_process(python, client, namespace):
    code = f"""if True:
        import django, os, sys, time
        from django.conf import settings
        from tenure.integrations.django import SingletonCommand
        settings.configure(TENURE={{"namespace": {namespace!r}}})
        django.setup()

        class Command(SingletonCommand):
            lease_name, lease_duration, min_interval, at_least_once = "work", 4, 600, True
            def handle(self, **_):
                print("begun", flush=True)
                time.sleep(int(os.environ["SECONDS"]))

        Command().run_from_argv(["manage.py", "work"])
    """
    killed = python("-c", code, SECONDS="3600")
    assert killed.stdout.readline() == "begun\n"
    standbys = [python("-c", code, SECONDS="0") for _ in range(2)]
    until(lambda: len(queue_of(client, "work")) == 2)
    killed.kill()
    assert sorted(standby.stdout.read() for standby in standbys) == ["", "begun\n"]
    assert [standby.wait(TIMEOUT) for standby in standbys] == [0, 0]
    made, lost = client.history("work")
    assert (made.done, lost.done, made.due_time) == (True, False, lost.due_time)
