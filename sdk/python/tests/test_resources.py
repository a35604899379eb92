"""What a holder needs of its process: connections, descriptors and threads."""

import os
import threading
from contextlib import suppress
from functools import partial
from pathlib import Path

from support import SDK, proxy, until

EXHAUSTED = SDK / "tests/workers/exhausted.py"


def test_renewals_fail_over_although_waiters_have_taken_all_descriptors(cluster, client, python):
    armed, muted = threading.Event(), {}

    def mute_at_first_renewal(number, piece):
        if armed.is_set() and b'"renewed"' in piece:
            muted.setdefault("proxy", number)
        return b"" if muted.get("proxy") == number and b'"queued"' not in piece else piece

    first, second = (proxy(cluster.urls[0], partial(mute_at_first_renewal, number)) for number in (1, 2))
    with first as one, second as other, client.lease("busy"):
        holder = python(EXHAUSTED, "descriptors", TENURE_URLS=f"{one},{other}")
        assert holder.stdout.readline() == "exhausted\n"
        armed.set()
        assert holder.stdout.readline() == "kept 0\n" and muted


def test_a_holder_that_can_start_no_thread_is_told_of_its_loss(client, python):
    holder = python(EXHAUSTED, "threads")
    assert holder.stdout.readline() == "exhausted\n"
    client.revoke("a")
    assert holder.stdout.readline() == "REVOKED\n"


def test_a_plain_holder_keeps_one_connection(client, python, namespace):
    code = f"import tenure; tenure.Client(namespace={namespace!r}).lease('a', duration=6).acquire().lost.wait()"
    holder = python("-c", code)

    def connections():
        files = set()
        for descriptor in Path(f"/proc/{holder.pid}/fd").iterdir():
            with suppress(FileNotFoundError):
                files.add(os.readlink(descriptor))
        return sum(f"socket:[{line.split()[9]}]" in files for line in Path("/proc/net/tcp").read_text().splitlines())

    renewed = until(lambda: client.get("a")).renew_time
    until(lambda: client.get("a").renew_time != renewed)
    # This is shorter than the time after which an unused connection is closed.
    until(lambda: connections() == 1, seconds=12)


def test_the_last_token_counts_while_its_file_cannot_be_read(connect, tmp_path):
    (file := tmp_path / "token").write_text("secret")
    client = connect(token_file=file)
    assert client.get("a") is None
    file.unlink()
    assert client.get("a") is None
