"""Work never runs after its release, no call outlasts its hold, and work resumes at once after a loss."""

import asyncio
import threading
from datetime import datetime, timezone

import pytest
from support import TIMEOUT, proxy, until

import tenure


async def coroutine(*_):
    raise AssertionError("the work has run")


def generator(*_):
    raise AssertionError("the work has run")
    yield


async def async_generator(*_):
    raise AssertionError("the work has run")
    yield


LAZY = pytest.mark.parametrize("lazy", [coroutine, generator, async_generator])


@LAZY
def test_a_lazy_function_is_refused_before_the_campaign(client, lazy):
    with pytest.raises(tenure.Misuse, match="after the release"):
        client.election("a").run_until(threading.Event(), lazy)
    assert client.get("a") is None


def test_a_hidden_coroutine_is_refused_for_threads(client):
    with pytest.raises(tenure.Misuse, match="after the release"):
        client.singleton("a", release_on_error=True)(lambda: coroutine())()
    assert not client.get("a").held
    with pytest.raises(tenure.Misuse, match="after the release"):
        client.election("a").run_until(threading.Event(), lambda _: coroutine())


def test_a_returned_coroutine_is_refused_for_asyncio(cluster, namespace):
    async def work(*_):
        return coroutine()

    async def main():
        async with tenure.aio.Client(cluster.urls, namespace=namespace) as client:
            for run in lambda: client.election("b").run_until(asyncio.Event(), work), client.singleton("a")(work):
                with pytest.raises(tenure.Misuse, match="after the release"):
                    await run()

    asyncio.run(main())


def test_a_returned_generator_is_a_result(client, tmp_path):
    (tmp_path / "made.csv").touch()
    assert [file.name for file in client.singleton("a")(lambda: tmp_path.glob("*.csv"))()] == ["made.csv"]


def test_an_error_after_a_loss_does_not_end_a_candidate_of_asyncio(cluster, namespace):
    async def main():
        tokens = []

        async def work(term):
            tokens.append(term.token)
            if len(tokens) == 1:
                try:
                    await client.revoke("a")
                    await asyncio.sleep(TIMEOUT)
                except asyncio.CancelledError as stop:
                    raise RuntimeError("a library wraps the cancellation") from stop

        async with tenure.aio.Client(cluster.urls, namespace=namespace) as client:
            await client.election("a", duration=6).run_until(asyncio.Event(), work)
        return tokens

    first, second = asyncio.run(main())
    assert first < second


class Outage:
    """Swallows all answers while it is on. The replica still gets the requests."""

    def __init__(self):
        self.on = threading.Event()

    def __call__(self, piece):
        return b"" if self.on.is_set() else piece


def test_publish_ends_with_the_hold(cluster, connect):
    with proxy(cluster.urls[0], outage := Outage()) as url:
        lease = connect(url, request_timeout=600).lease("a", duration=3).acquire()
        outage.on.set()
        with pytest.raises(tenure.LeaseLost, match="NOT_RENEWED"):
            lease.publish("data")
        outage.on.clear()


def test_a_block_that_cannot_begin_releases_its_lost_run(cluster, connect, client):
    with proxy(cluster.urls[0], outage := Outage()) as url:
        due = datetime.now(timezone.utc)
        run = connect(url).once("a", due, duration=20, stop_before=10, renew_every=4).acquire()
        outage.on.set()
        assert run.lost.wait(TIMEOUT)
        outage.on.clear()
        with pytest.raises(tenure.LeaseLost), run:
            pass
        until(lambda: not client.get("a").held)
    assert [hold.end_reason for hold in client.history("a")] == ["RELEASED"]


def test_a_member_releases_the_lease_that_it_has_lost(cluster, connect, client):
    with proxy(cluster.urls[0], outage := Outage()) as url:
        with connect(url).members("a").member(duration=8, renew_every=2.5, reclaim=False) as member:
            lost = member.lease
            outage.on.set()
            assert lost.lost.wait(TIMEOUT)
            outage.on.clear()
            assert until(lambda: member.lease).token > lost.token
    assert client.history(lost.name)[-1].end_reason == "RELEASED"


def test_an_async_callback_runs_on_the_loop_that_passed_it(cluster, namespace):
    async def main():
        loops = asyncio.Queue()

        async def tell():
            await loops.put(asyncio.get_running_loop())

        async with tenure.aio.Client(cluster.urls, namespace=namespace) as client:
            lease = await client.lease("a", renew_every=0.1).acquire()
            lease.on_yield(tell)
            lease.on_lost(lambda: tell())
            for cause in client.request_yield, client.revoke:
                await cause("a", token=lease.token)
                assert await asyncio.wait_for(loops.get(), TIMEOUT) is asyncio.get_running_loop()

    asyncio.run(main())


def test_an_async_callback_of_a_thread_runs_too(client):
    told = threading.Event()

    async def tell():
        told.set()

    lease = client.lease("a", renew_every=0.1).acquire()
    lease.on_lost(tell)
    client.revoke("a")
    assert told.wait(TIMEOUT)


def test_an_async_callback_that_does_not_finish_is_logged(client, caplog):
    async def fail():
        raise ValueError("on purpose")

    async def main():
        begun = asyncio.Event()

        async def hang():
            begun.set()
            await asyncio.sleep(TIMEOUT)

        lease.on_lost(fail)
        lease.on_lost(hang)
        client.revoke("a")
        await asyncio.wait_for(begun.wait(), TIMEOUT)
        await asyncio.to_thread(until, lambda: "on purpose" in caplog.text)

    lease = client.lease("a", renew_every=0.1).acquire()
    asyncio.run(main())
    until(lambda: "was cancelled before it had finished" in caplog.text)
