"""Four real worker processes of each framework, of which one is killed together with the raft leader."""

import os
import signal
import threading
from collections import Counter, namedtuple
from datetime import datetime, timedelta, timezone

import pytest
from support import SDK, TIMEOUT, proxy, until

from tenure.integrations._records import LastRun

pytestmark = pytest.mark.frameworks

Run = namedtuple("Run", "pid value")
BEAT = ("-m", "celery", "--quiet", "-A", "celery_app", "beat", "--scheduler", "tenure")
COMMAND = ("-m", "django", "work", "--settings", "shop.settings")


@pytest.fixture
def start(python):
    return lambda count, *args: [python(*args, PYTHONPATH=str(SDK / "tests/workers")) for _ in range(count)]


@pytest.fixture
def runs(tmp_path):
    def read(kind="run"):
        (tmp_path / kind).touch()
        return [
            Run(int(pid), float(value)) for pid, value in map(str.split, (tmp_path / kind).read_text().splitlines())
        ]

    return read


@pytest.fixture
def runs_through_kills(cluster, runs):
    def wait_for_more(count):
        wanted = len(runs()) + count
        until(lambda: len(runs()) >= wanted)

    def scenario(count):
        until(lambda: len(runs("ready")) >= 4)
        wait_for_more(count)
        victim = runs()[-1].pid
        os.kill(victim, signal.SIGKILL)
        cluster.replace_raft_leader()
        wait_for_more(count)
        assert runs()[-1].pid != victim
        return runs()

    return scenario


def assert_one_at_a_time(steps, starts):
    """Checks that the steps of two runs never mix, and that the work has started once for each token."""
    assert [step.value for step in steps] == sorted(step.value for step in steps)
    assert set(Counter(start.value for start in starts).values()) == {1}


def test_apscheduler_runs_each_job_once(start, runs, runs_through_kills):
    start(4, "-m", "apscheduler_app")
    assert set(Counter(run.value for run in runs_through_kills(3)).values()) == {1}
    times = sorted(run.value for run in runs("interval"))
    assert len(times) > 1 and all(later - earlier > 0.999 for earlier, later in zip(times, times[1:]))


def test_celery_beat_sends_each_task_once(start, client, runs_through_kills):
    with client.watch("shop.often.last-run") as events:
        start(4, *BEAT)
        sent = runs_through_kills(3)
        times = [datetime.fromisoformat(next(events).lease.annotations["tenure.dev/last-run"]) for _ in sent]
    assert all(later - earlier >= timedelta(seconds=1) for earlier, later in zip(times, times[1:]))
    # A task may be late, but the nth one is never sent before n intervals have passed.
    assert all(time >= times[0].timestamp() + n for n, time in enumerate(sorted(run.value for run in sent), 1))


def test_celery_beat_goes_on_from_the_last_run_of_another_process(start, client, runs):
    assert LastRun(client, "shop.rarely").advance(datetime.now(timezone.utc) - timedelta(seconds=1797))
    start(1, *BEAT)
    assert len(until(lambda: runs("rarely"))) == 1


def test_a_django_command_runs_in_one_process_and_ends_at_a_loss(start, client, runs, runs_through_kills):
    workers = {worker.pid: worker for worker in start(4, *COMMAND, "--wait-for-lease")}
    steps = runs_through_kills(10)
    assert_one_at_a_time(steps, runs("start"))
    client.revoke("work")
    assert workers[steps[-1].pid].wait(TIMEOUT) == 75


def test_a_short_django_command_runs_once_for_four_cron_daemons(start, runs):
    for _ in range(2):
        assert [worker.wait(TIMEOUT) for worker in start(2, *COMMAND, "--short")] == [0, 0]
    assert len(runs("start")) == 1


def test_a_fastapi_lifespan_works_in_one_worker_and_resigns_at_shutdown(start, client, runs, runs_through_kills):
    # With --workers, a kill during a health check of uvicorn would block its supervisor until that check times out.
    workers = start(4, "-m", "uvicorn", "fastapi_app:app", "--port", "0", "--log-level", "warning")
    assert_one_at_a_time(runs_through_kills(10), runs("start"))
    for worker in workers:
        worker.terminate()
    for worker in workers:
        worker.wait(TIMEOUT)
    assert "RELEASED" in [hold.end_reason for hold in client.history("work")]


def test_a_tooz_member_expires_in_an_outage_and_joins_again(cluster, namespace):
    from tooz import coordination

    silent = threading.Event()
    with proxy(cluster.urls[0], lambda piece: b"" if silent.is_set() else piece) as url:
        member, other = (
            coordination.get_coordinator(f"{url.replace('http', 'tenure')}/{namespace}?timeout=3&discovery=false", name)
            for url, name in ((url, b"\xffmember"), (cluster.urls[1], b"other"))
        )
        member.start()
        other.start()
        member.join_group_create(b"g", {"weight": 2})
        lock = member.get_lock(b"a")
        assert lock.acquire() and lock.is_still_owner()
        silent.set()
        until(lambda: not other.get_members(b"g").get())
        assert other.get_lock(b"a").acquire() and not lock.is_still_owner()
        silent.clear()
        member.heartbeat()
        assert other.get_members_with_capabilities(b"g").get() == {b"\xffmember": {"weight": 2}}
        member.stop()
        other.stop()
