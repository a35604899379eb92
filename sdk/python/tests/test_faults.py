"""Frozen and dead replicas, lost answers, and forks."""

import signal
import threading
import time

import pytest
from support import SDK, TIMEOUT, follower_first, frozen, proxy, queue_of, until

import tenure
from tenure.integrations._records import compare_and_set

pytestmark = pytest.mark.usefixtures("given_order")


def test_a_short_lease_outlives_a_frozen_replica(cluster, connect):
    node, urls = follower_first(cluster)
    with connect(urls).lease("a", duration=3) as lease, frozen(cluster, node):
        assert not lease.lost.wait(4)


def test_a_holder_that_is_cut_off_is_told_before_the_next_one_holds(cluster, connect, client):
    node, urls = follower_first(cluster)
    lease, told = connect(urls[0]).lease("a", duration=3, stop_before=1).acquire(), threading.Event()
    lease.on_lost(told.set)
    with frozen(cluster, node), connect(urls[1:]).lease("a"):
        assert told.is_set()
    assert lease.lost_reason == "NOT_RENEWED" and not lease.release()


def test_a_waiter_and_a_watch_leave_a_frozen_replica_and_lose_nothing(cluster, connect, pool):
    node, urls = follower_first(cluster)
    healthy = connect(urls[1:])
    lease, waiters = healthy.lease("a").acquire(), []
    for holder, client in (("first", connect(urls)), ("second", healthy)):
        waiters.append(pool.submit(client.lease("a", holder=holder).acquire))
        until(lambda: holder in queue_of(healthy, "a"))
    with connect(urls).watch("b") as events, frozen(cluster, node):
        revisions = [healthy.put("b", labels={"n": str(n)}).revision for n in range(3)]
        assert [next(events).revision for _ in range(3)] == revisions
        until(lambda: queue_of(healthy, "a") == ["first", "second"])
        lease.release()
        assert waiters[0].result(TIMEOUT).valid


def test_a_client_finds_the_other_replicas(cluster, connect):
    node, urls = follower_first(cluster)
    client = connect(urls[0], discovery=True, attempt_timeout=1)
    until(lambda: not client.get("a") and sorted(client.urls) == cluster.urls)
    with frozen(cluster, node):
        assert client.get("a") is None


def test_deadlines_count_from_before_the_send(cluster, connect):
    with proxy(cluster.urls[0], lambda piece: time.sleep(0.5) or piece) as slow:
        with connect(slow).lease("a", duration=30, stop_before=0, renew_every=1) as lease:
            for _ in range(50):
                assert lease.remaining() < 29.5
                time.sleep(0.05)


def test_without_claim_first_a_grant_from_the_queue_is_returned_at_once_and_renewed_soon(client, pool):
    def wait():
        with client.lease("a", duration=600, stop_before=0.25, claim_first=False) as lease:
            at_first = lease.remaining()
            until(lambda: lease.remaining() > 2)
            return at_first

    def hand_over():
        with client.lease("a"):
            waiter = pool.submit(wait)
            until(lambda: client.get("a").waiters)
        return waiter.result()

    # A grant that comes late, as on a busy machine, is claimed first all the same.
    assert any(hand_over() <= 2 for _ in range(20))


def test_a_grant_from_the_queue_is_renewed_before_it_is_believed(client, pool):
    with client.lease("a"):
        waiter = pool.submit(lambda: client.lease("a", duration=600).acquire().remaining())
        until(lambda: client.get("a").waiters)
    assert waiter.result() > 2


def test_a_lost_answer_makes_no_second_change(cluster, connect, client):
    with proxy(cluster.urls[0], lambda _: b"") as mute:
        first, second, third = (connect([mute, *cluster.urls], attempt_timeout=1) for _ in range(3))
        assert [first.lease("a").acquire(blocking=False).token] == [hold.token for hold in client.history("a")]
        assert second.put("b", must_not_exist=True).revision == client.get("b").revision
        assert connect([mute, *cluster.urls], attempt_timeout=1).delete("b") and not client.get("b")
        assert compare_and_set(third, "c", 0, {}) and not compare_and_set(client, "c", 0, {})


def test_an_acquire_with_an_unknown_outcome_is_released(cluster, connect, client):
    with proxy(cluster.urls[0], lambda _: b"") as mute:
        with pytest.raises(tenure.OutcomeUnknown):
            connect(mute, request_timeout=2).lease("a", duration=600).acquire(blocking=False)
        until(lambda: [hold.end_reason for hold in client.history("a")] == ["RELEASED"])


def test_a_call_that_was_never_sent_is_not_applied(connect):
    with pytest.raises(tenure.NotApplied, match="localhost:1"):
        connect("localhost:1", request_timeout=0.3).put("a")


def test_an_interrupted_process_leaves_the_queue(client, python, namespace):
    with client.lease("a"):
        waiter = python(
            "-c",
            "import signal, tenure; signal.signal(signal.SIGINT, signal.default_int_handler);"
            f"tenure.Client(namespace={namespace!r}).lease('a').acquire()",
        )
        until(lambda: client.get("a").waiters)
        waiter.send_signal(signal.SIGINT)
        waiter.wait(TIMEOUT)
        assert not client.get("a").waiters


def test_a_forked_child_holds_nothing_and_its_parent_goes_on(python):
    assert python(SDK / "tests/workers/forking.py").wait(TIMEOUT) == 0


def test_the_beliefs_of_two_candidates_do_not_overlap(cluster, python, namespace):
    def candidate(holder):
        arguments = cluster.env["TENURE_URLS"], namespace, "a", holder, "3"
        return python("-S", SDK / "examples/candidate.py", *arguments, PYTHONPATH=str(SDK / "src"))

    first = candidate("first")
    lines = [first.stdout.readline()]
    first.kill()
    second = candidate("second")
    cluster.replace_raft_leader()
    _, _, end, old_token = [*lines, *first.stdout][-1].split()
    _, begin, _, new_token = second.stdout.readline().split()
    assert int(end) < int(begin) and int(old_token) < int(new_token)
