"""Uses the SDK under `LIBRARY`, which patches `WHEN`: before the import, before the first call, or after it."""

import os
import sys

LIBRARY, WHEN = sys.argv[1:]
library = __import__(LIBRARY)


def patch(when: str) -> None:
    if when == WHEN and LIBRARY == "gevent":
        __import__("gevent.monkey").monkey.patch_all()
    elif when == WHEN:
        library.monkey_patch()


def main() -> None:
    patch("before-import")
    import asyncio
    import logging
    import threading
    import time

    import tenure

    patch("before-call")
    client = tenure.Client(namespace=os.environ["NAMESPACE"], release_at_exit=True)
    early = client.lease("early", duration=600, renew_every=0.2)
    first = early.acquire()
    patch("after-call")

    # Django refuses queries in a thread with a running event loop.
    import django
    from django.conf import settings
    from django.db import connection

    settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}})
    django.setup()
    with client.lease("query"):
        connection.cursor().execute("select 1")

    # Greenlets that wait let the holder run.
    lock, tokens = client.lease("shared"), []

    def work() -> None:
        with lock as lease:
            tokens.append(lease.token)
            library.sleep(0.01)
            tokens.append(lease.token)

    for greenlet in [library.spawn(work) for _ in range(10)]:
        greenlet.get() if LIBRARY == "gevent" else greenlet.wait()
    assert tokens == sorted(tokens) and len(set(tokens)) == 10

    # A greenlet that never yields holds up no renewal.
    deadline, left = time.monotonic() + 30, first.remaining()
    while left >= (left := first.remaining()):
        assert time.monotonic() < deadline
    assert early.release()

    # The functions of the program and its log handlers run where they can use its locks.
    hub = library.get_hub if LIBRARY == "gevent" else library.hubs.get_hub
    hubs, told = {}, threading.Event()

    def note(what: str) -> None:
        hubs[what] = hub()
        told.set()

    def await_note(what: str) -> None:
        while what not in hubs:
            assert told.wait(40), what
            told.clear()
        assert hubs[what] is hub(), what

    with client.lease("told", renew_every=0.1, raise_on_loss=False) as lease:
        waiter = library.spawn(client.lease("told", on_queued=lambda *_: note("queued") or 1 / 0).acquire)
        logging.getLogger("tenure").addFilter(lambda _: note("logged"))
        lease.on_lost(lambda: note("lost"))
        await_note("queued")
        await_note("logged")
        client.revoke("told")
        await_note("lost")
    assert waiter.get() if LIBRARY == "gevent" else waiter.wait()

    # The work of an election is a greenlet, and its shutdown event a patched one.
    shutdown = threading.Event()

    def lead(term: tenure.Term) -> None:
        note("led")
        shutdown.set()
        assert term.cancelled.wait(40)

    client.election("led").run_until(shutdown, lead, health_check=lambda: note("checked"))
    await_note("led")
    await_note("checked")

    # A name is looked up, and a token is asked for.
    port = os.environ["LOCAL_PORT"]
    named = tenure.Client(f"localhost:{port}", token=lambda: note("token") or "", discovery=False)
    assert named.get("nothing") is None
    await_note("token")

    if not (child := os.fork()):
        with client.lease("child"):
            pass
        os._exit(0)
    assert os.waitpid(child, 0)[1] == 0

    async def with_asyncio() -> None:
        async with tenure.aio.Client(namespace=client.namespace).lease("aio") as lease:
            await lease.publish("data")

    asyncio.run(with_asyncio())
    client.lease("last", duration=600).acquire()


main()
