"""Locks, reads and recipes on a healthy cluster."""

import json
import queue
import threading
import time
import urllib.request

import pytest
from support import TIMEOUT, until

import tenure
from tenure._core import calls


def test_a_lease_excludes_others_beyond_its_duration(client):
    with client.lease("a", duration=3) as lease:
        assert client.lease("a").acquire(blocking=False) is None
        with pytest.raises(tenure.NotAcquired), client.lease("a", timeout=3.5):
            pass
    assert lease.lost.is_set() and lease.lost_reason == "RELEASED"
    assert client.lease("a").acquire(blocking=False).token > lease.token


def test_threads_that_share_a_lock_take_turns(client, pool):
    lock, tokens = client.lease("a"), []

    def work(_):
        with lock as lease:
            tokens.append(lease.token)
            time.sleep(0.002)
            tokens.append(lease.token)

    list(pool.map(work, range(40)))
    assert tokens == sorted(tokens) and len(set(tokens)) == 40


def test_a_thread_that_has_lost_does_not_release_its_successor(client, pool):
    lock = client.lease("a")
    first = lock.acquire()
    assert client.revoke("a", holder_is_dead=True) == first.token
    second = pool.submit(lock.acquire).result()
    pytest.raises(tenure.LeaseLost, lock.release)
    assert second.release()


def test_a_release_fails_if_only_it_reveals_the_loss_and_hides_no_other_error(client):
    revoked, failed, ignored = (client.lease(it, duration=600, raise_on_loss=it != "c").acquire() for it in "abc")
    for name in "abc":
        client.revoke(name, holder_is_dead=True)
    pytest.raises(tenure.LeaseLost, revoked.release)
    assert not revoked.release() and not ignored.release()
    with pytest.raises(KeyError):
        try:
            raise KeyError
        finally:
            failed.release()


def test_waiters_learn_their_position(client, pool):
    positions = queue.Queue()
    lock = client.lease("a", on_queued=lambda position, _: positions.put(position))
    with lock:
        first = pool.submit(lock.acquire)
        assert positions.get(timeout=TIMEOUT) == 1
        pool.submit(lock.acquire)
        assert positions.get(timeout=TIMEOUT) == 2
    assert first.result().valid and positions.get(timeout=TIMEOUT) == 1


def test_a_loss_is_told_in_every_way(client):
    called = threading.Event()
    with pytest.raises(tenure.LeaseLost, match="REVOKED"), client.lease("a", renew_every=0.1) as lease:
        lease.on_lost(called.set)
        client.revoke("a", token=lease.token)
        assert called.wait(TIMEOUT) and lease.lost.wait(0) and not lease.valid
    with pytest.raises(tenure.LeaseLost), client.lease("a"):
        client.revoke("a", holder_is_dead=True)
    with client.lease("a", raise_on_loss=False):
        client.revoke("a", holder_is_dead=True)
    assert [hold.end_reason for hold in client.history("a")] == ["REVOKED"] * 3


def test_published_data_keeps_the_token(client):
    with client.lease("a", data="old") as lease, client.watch("a") as events:
        with pytest.raises(TimeoutError):
            events.next(0.05)
        for data in (b"\xff", b""):
            lease.publish(data)
            event = next(events)
            assert (event.type, event.lease.data, event.lease.token) == ("UPDATED", data, lease.token)
    assert list(events) == []


def test_a_late_attempt_does_not_replace_newer_data(client, cluster):
    with client.lease("a") as lease:
        lease.publish("old")
        lease.publish("new")
        late = json.dumps({"items": [{"token": lease.token, "holderData": "b2xk", "dataSequence": 1}]})
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        direct.open(f"{cluster.urls[0]}/v1/renew", late.encode(), TIMEOUT).close()
        assert client.get("a").data == b"new"


def test_closing_a_client_ends_its_holds_and_waits(client, connect, pool):
    lease = client.lease("a").acquire()
    waiter = pool.submit(client.lease("a").acquire)
    until(lambda: client.get("a").waiters)
    client.close()
    assert lease.lost_reason == "CLOSED" and isinstance(waiter.exception(), tenure.Misuse)
    assert connect().lease("a").acquire(blocking=False)


def test_edits_change_only_what_they_name(client, monkeypatch):
    monkeypatch.setattr(calls, "PAGE_SIZE", 2)
    created = [client.put(name, labels={"in": client.namespace}, retention=60) for name in "abc"]
    edited = client.put("a", annotations={"k": "ü"})
    assert (edited.labels, edited.annotations, edited.retention) == (created[0].labels, {"k": "ü"}, 60)
    with pytest.raises(tenure.Refused, match="REVISION_MISMATCH"):
        client.delete("a", if_revision=created[0].revision)
    assert [lease.name for lease in client.list(namespace="*", selector=f"in={client.namespace}")] == list("abc")
    assert client.delete("a") and not client.delete("a") and client.get("a") is None
    with pytest.raises(tenure.Relist):
        next(client.watch(after_revision=1))


def test_wrong_calls_say_what_is_wrong(client):
    with pytest.raises(tenure.Misuse, match="name"):
        client.election("No/name").run_until(threading.Event(), pytest.fail)
    with pytest.raises(tenure.Misuse, match="renew_every"):
        client.lease("a", renew_every=14)
    with pytest.raises(TypeError, match="ttl"):
        client.lease("a", ttl=3)


def test_a_singleton_is_skipped_while_it_runs(client):
    @client.singleton("a")
    def job():
        return tenure.current_lease().name, job()

    assert job() == job() == ("a", None)


def test_a_heartbeat_comes_back_but_does_not_fight_for_its_name(client, namespace):
    options = {"namespace": namespace, "renew_every": 0.1}
    with client.nodes(namespace=namespace).watch() as views:
        assert next(views) == []
        with client.heartbeat("n", **options) as old:
            assert next(views)[0].condition == "READY"
            old.lease.publish("new")
            with client.heartbeat("n", **options) as new:
                until(lambda: client.get("n").waiters)
                assert new.lease and not old.lease
            until(lambda: old.lease)
            assert client.get("n").data == b"new"
        assert any(view[0].condition == "LEFT" for view in views)
