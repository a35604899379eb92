"""`run_until` with threads and with asyncio, and what closing a client does to an election's work."""

import asyncio
import queue
import signal
import sys
import threading
import time
from contextlib import suppress

import pytest
from support import TIMEOUT, proxy, queue_of, until

import tenure


@pytest.fixture
def shutdown():
    shutdown = threading.Event()
    yield shutdown
    shutdown.set()


def first_end(client, name="a"):
    return until(lambda: client.history(name)[-1].end_reason)


def test_it_leads_again_after_a_loss_and_a_yield_and_reports_each_term(client, pool, shutdown):
    election, terms, events = client.election("a", renew_every=0.1), queue.Queue(), []

    def work(term):
        term.publish("ready")
        terms.put(term)
        term.cancelled.wait()
        events.append((term.cancel_reason, term.is_leader))
        if not term.is_leader:
            raise RuntimeError("the fenced write was rejected")

    leaders = []
    callbacks = {"on_stopped": lambda: events.append("stopped") or 1 / 0, "on_new_leader": leaders.append}
    assert election.status().state == "idle"
    running = pool.submit(election.run_until, shutdown, work, **callbacks)
    for disturb in client.revoke, client.request_yield, lambda _: shutdown.set():
        term = terms.get(timeout=TIMEOUT)
        assert election.is_leader and election.status().token == term.token == election.leader().token
        until(lambda token=term.token: leaders and leaders[-1].token == token)
        with pytest.raises(tenure.Misuse, match="already running"):
            election.run_until(shutdown, work)
        disturb("a")
    assert running.result(TIMEOUT) is None
    assert events == [("REVOKED", False), "stopped", ("YIELDED", True), "stopped", ("SHUTDOWN", True), "stopped"]
    assert [leader.holder for leader in leaders] == [election.holder] * 3
    assert (election.status().state, election.status().terms, election.leader()) == ("idle", 3, None)


def test_work_that_ends_by_itself_ends_the_call_and_only_a_return_releases(client, shutdown):
    client.election("a").run_until(shutdown, lambda term: None)
    assert [hold.end_reason for hold in client.history("a")] == ["RELEASED"]
    terms = []
    with pytest.raises(ZeroDivisionError):
        client.election("b", duration=2).run_until(shutdown, lambda term: terms.append(term) or 1 / 0)
    assert terms[0].cancelled and not terms[0].is_leader
    assert first_end(client, "b") == "EXPIRED"


def test_no_term_begins_after_the_shutdown_is_set(client, shutdown, monkeypatch):
    monkeypatch.setattr(tenure._sync.term, "SHUTDOWN_POLL_INTERVAL", TIMEOUT)

    def work(term):
        assert not shutdown.is_set()
        client.revoke("a")
        term.cancelled.wait()

    client.election("a", renew_every=0.1).run_until(shutdown, work, on_stopped=shutdown.set)
    assert len(client.history("a")) == 1


def test_a_candidate_that_has_reported_leading_calls_on_stopped(client):
    election, stopped = client.election("a"), threading.Event()

    class SetOnceLeading(threading.Event):
        def is_set(self):
            return bool(election.status().terms)

    election.run_until(SetOnceLeading(), lambda term: term.cancelled.wait(), on_stopped=stopped.set)
    assert stopped.is_set() and election.status().terms == 1


def test_a_standby_leaves_the_queue_at_a_shutdown_and_at_a_close(client, connect, pool, shutdown):
    with client.lease("a"):
        other = connect()
        for election, stop in (other.election("a"), other.close), (client.election("a"), shutdown.set):
            running = pool.submit(election.run_until, shutdown, pytest.fail)
            until(lambda: queue_of(client, "a"))
            assert election.status().state == "campaigning"
            stop()
            assert running.result(TIMEOUT) is None
            assert not client.get("a", queue=True).queue


def test_a_standby_returns_only_after_the_cluster_has_dropped_its_request(cluster, client, connect, pool, shutdown):
    responds = threading.Event()
    responds.set()
    with client.lease("a"), proxy(cluster.urls[0], lambda piece: responds.wait(TIMEOUT) and piece) as url:
        running = pool.submit(connect(url).election("a").run_until, shutdown, pytest.fail)
        until(lambda: queue_of(client, "a"))
        responds.clear()
        shutdown.set()
        until(lambda: not client.get("a", queue=True).queue)
        assert not running.done()
        responds.set()
        running.result(TIMEOUT)


def test_a_term_names_its_result_and_its_successor(client, pool, shutdown):
    waiters = []

    def work(term):
        for holder in "first", "second":
            waiters.append(pool.submit(client.lease("a", holder=holder).acquire))
            until(lambda holder=holder: holder in queue_of(client, "a"))
        assert 0 < term.remaining() < 600 and term.yield_in is None and term.namespace == client.namespace
        client.request_yield("a", drain=300)
        assert term.cancelled.wait(TIMEOUT) and 100 < term.yield_in <= 300 and not term.lost
        pytest.raises(tenure.Misuse, term.set_successor, "x" * 257)
        term.set_successor("second")
        term.set_result(tenure.HoldResult.failure(3, "no rows"))
        shutdown.set()

    client.election("a", duration=600, renew_every=0.1).run_until(shutdown, work)
    assert waiters[1].result(TIMEOUT) and not waiters[0].done()
    assert client.history("a")[-1].result == tenure.HoldResult.failure(3, "no rows")
    assert client.get("a").labels == {"tenure.dev/kind": "election"}


def test_stuck_work_fails_the_liveness_check_and_delays_the_next_campaign(client, pool, shutdown):
    election, finish = client.election("a", duration=3), threading.Event()
    with pytest.raises(tenure.StillRunning):
        election.run_until(shutdown, lambda term: shutdown.set() or finish.wait())
    with pytest.raises(tenure.StuckLeader):
        election.check_health()
    election.check_health("1h")
    running = pool.submit(election.run_until, threading.Event(), lambda term: None)
    assert first_end(client) == "EXPIRED"
    assert (election.status().state, election.status().terms) == ("stopping", 1)
    finish.set()
    running.result(TIMEOUT)
    election.check_health()


def test_a_leader_steps_down_only_after_consecutive_failures(client, pool, shutdown):
    election, asked, results = client.election("a"), queue.Queue(), queue.Queue()

    def check():
        asked.put(None)
        return results.get(timeout=TIMEOUT)()

    options = {"health_check_interval": 0.01, "health_check_timeout": 600, "health_check_failures": 2}
    pool.submit(election.run_until, shutdown, lambda term: term.cancelled.wait(), health_check=check, **options)
    passes, fails, raises = (lambda: None), (lambda: False), (lambda: 1 / 0)
    asked.get(timeout=TIMEOUT)
    steps = (raises, "unhealthy"), (passes, "leading"), (fails, "leading"), (passes, "leading"), (fails, "leading")
    for result, state in (*steps, (raises, "unhealthy")):
        results.put(result)
        asked.get(timeout=TIMEOUT)
        until(lambda state=state: election.status().state == state)
    assert (first_end(client), election.status().terms) == ("RELEASED", 1)
    results.put(fails)


def test_a_check_that_hangs_has_failed_and_is_not_started_again(client, pool, shutdown, caplog):
    election, finish, calls = client.election("a"), threading.Event(), []
    options = {"health_check": lambda: calls.append(1) or finish.wait(), "health_check_interval": 0.01}
    running = pool.submit(election.run_until, shutdown, lambda term: None, health_check_timeout=0.5, **options)
    until(lambda: "took longer than" in caplog.text)
    time.sleep(0.2)
    assert (len(calls), election.status().terms) == (1, 0)
    finish.set()
    running.result(TIMEOUT)
    assert len(calls) > 1


def test_wrong_arguments_are_rejected(client, shutdown):
    async def coroutine(*_):
        pass

    run_until = client.election("a").run_until
    for arguments, options, text in (
        ((print, shutdown), {}, "threading.Event"),
        ((shutdown, None), {}, "which is a function"),
        ((shutdown, coroutine), {}, "tenure.aio"),
        ((shutdown, print), {"health_check": coroutine}, "tenure.aio"),
        ((shutdown, print), {"health_check": True}, "without calling it"),
        ((shutdown, print), {"health_check_failures": 0}, "health_check_failures"),
        ((shutdown, print), {"health_check_interval": 0}, "health_check_interval"),
    ):
        with pytest.raises(tenure.Misuse, match=text):
            run_until(*arguments, **options)
    pytest.raises(tenure.Misuse, client.election, "a", release_on_error=False).match("leave release_on_error out")
    assert client.get("a") is None


def test_ctrl_c_waits_for_the_work_and_is_raised_afterwards(python, client):
    program = python(
        "-c",
        """
import os, signal, threading, time, tenure
signal.signal(signal.SIGINT, signal.default_int_handler)
def work(term):
    print("working", flush=True)
    term.cancelled.wait()
    time.sleep(0.5)
    print(term.is_leader, flush=True)
tenure.Client(namespace=os.environ["NAMESPACE"]).election("a").run_until(threading.Event(), work)
""",
    )
    assert program.stdout.readline() == "working\n"
    program.send_signal(signal.SIGINT)
    assert (program.stdout.readline(), program.wait(TIMEOUT)) == ("True\n", -signal.SIGINT)
    assert first_end(client) == "RELEASED"


@pytest.mark.parametrize("call", ["run_until", "singleton"])
def test_close_releases_after_the_work_and_other_leases_meanwhile(client, connect, pool, call):
    own, started, finish = connect(), threading.Event(), threading.Event()

    def work(*_):
        started.set()
        finish.wait(TIMEOUT)

    options = {"duration": 60, "stop_before": 0.1}
    if call == "singleton":
        pool.submit(own.singleton("a", **options)(work))
    else:
        pool.submit(own.election("a", duration=60, stop_before=5).run_until, threading.Event(), work)
    own.lease("b", **options).acquire()
    assert started.wait(TIMEOUT)
    closing = pool.submit(own.close)
    assert first_end(client, "b") == "RELEASED"
    time.sleep(0.3)
    assert client.get("a").held
    finish.set()
    closing.result(TIMEOUT)
    assert not client.get("a").held


def test_work_that_closes_its_client_does_not_wait_for_ever(client, connect, shutdown):
    own = connect()
    own.election("a", duration=4).run_until(shutdown, lambda term: own.close())
    assert first_end(client) == "EXPIRED"


def test_every_loss_is_logged_once_and_no_release_is(client, caplog):
    for name, renew_every in ("noticed", 0.1), ("unnoticed", 100):
        lease = client.lease(name, duration=600, renew_every=renew_every).acquire()
        client.revoke(name, holder_is_dead=name == "unnoticed")
        assert name == "unnoticed" or lease.lost.wait(TIMEOUT)
        assert pytest.raises(tenure.LeaseLost, lease.release) if name == "unnoticed" else not lease.release()
        until(lambda lease=lease: caplog.text.count(f"/{lease.name} with token {lease.token} is lost") == 1)
    client.lease("released").acquire().release()
    assert "/released" not in caplog.text


@pytest.mark.parametrize("broken", ["batches", "results_of", "HedgedRequest"])
def test_renewals_survive_a_failed_allocation(client, monkeypatch, broken):
    failures = []

    def fail(*_):
        failures.append(1)
        raise MemoryError

    lease = client.lease("a", duration=60, renew_every=0.1).acquire()
    with monkeypatch.context() as patch:
        patch.setattr(tenure._core.keepalive, broken, fail)
        until(lambda: failures)
    client.revoke("a")
    assert lease.lost.wait(20) and lease.lost_reason == "REVOKED"


def test_on_stopped_follows_a_term_whose_start_has_run_out_of_memory(client, monkeypatch):
    def fail(*_):
        raise MemoryError

    election, stopped = client.election("a"), []
    monkeypatch.setattr("tenure._election.run.Supervision", fail)
    with pytest.raises(MemoryError):
        election.run_until(threading.Event(), lambda term: term.cancelled.wait(), on_stopped=lambda: stopped.append(1))
    assert stopped == [1]


@pytest.fixture
def run_async(cluster, namespace):
    """Returns a function that runs work with asyncio, and shuts it down or cancels it once it awaits."""

    async def run(work, cancel, options):
        shutdown = asyncio.Event()
        async with tenure.aio.Client(cluster.urls, namespace=namespace) as client:

            async def start(term):
                asyncio.get_running_loop().call_later(0.05, running.cancel if cancel else shutdown.set)
                await work(term)

            running = asyncio.create_task(client.election("a", duration=4).run_until(shutdown, start, **options))
            await running

    return lambda work, cancel=False, **options: asyncio.run(run(work, cancel, options))


def test_a_cancelled_task_that_returns_is_released_after_its_cleanup(client, run_async):
    events = []

    async def work(term):
        try:
            await asyncio.sleep(600)
        except asyncio.CancelledError:
            await asyncio.sleep(0.1)
            events.append(term.is_leader)

    async def on_stopped():
        events.append("stopped")

    with pytest.raises(asyncio.CancelledError):
        run_async(work, cancel=True, on_stopped=on_stopped, health_check=lambda: asyncio.sleep(0))
    assert (events, first_end(client)) == ([True, "stopped"], "RELEASED")


def test_work_that_checks_its_term_is_not_interrupted(client, run_async):
    events = []

    async def consume(term):
        while not term.cancelled:
            await asyncio.sleep(0.1)
        await asyncio.sleep(0.1)
        events.append(term.is_leader)

    run_async(lambda term: asyncio.wait([asyncio.create_task(consume(term))]))
    assert (events, first_end(client)) == ([True], "RELEASED")


def test_an_exit_in_a_health_check_ends_the_program(run_async):
    with pytest.raises(SystemExit):
        run_async(pytest.fail, health_check=sys.exit)


@pytest.mark.parametrize(("way", "end"), [("term", "RELEASED"), ("asyncio", "EXPIRED")])
def test_a_lease_is_never_released_beside_a_blocking_step(client, run_async, way, end):
    held, terms = [], []

    def step():
        until(lambda: terms[0].cancel_reason)
        time.sleep(0.1)
        held.append(client.get("a").held)

    async def work(term):
        terms.append(term)
        with suppress(asyncio.CancelledError if way == "term" else ()):
            await (term if way == "term" else asyncio).to_thread(step)

    run_async(work)
    assert (held, first_end(client)) == ([True], end)


def test_a_blocked_event_loop_fails_its_health_check_and_loses_the_lease(client, run_async):
    async def work(term):
        assert first_end(client) == "EXPIRED"

    with pytest.raises(tenure.StillRunning):
        run_async(work, health_check=lambda: True, health_check_interval=0.1)
