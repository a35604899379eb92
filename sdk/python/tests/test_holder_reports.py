"""The holder report of each release, as a mock replica sees it."""

import asyncio
import itertools
import json
import queue
import subprocess
import sys
import threading
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl

import pytest
from support import SDK, TIMEOUT, until

import tenure
from tenure._core import clock
from tenure._core.reports import Report, json_of, missed_deadline

CASES = json.loads((SDK / "../../sdk-tests/reports.json").read_text())["cases"]
# A lease that is renewed at once, and that only a change of the clock can end.
EAGER = {"duration": 600, "renew_every": 0.02}
RENEWED = {"renewed": {"duration": "600s"}}
YIELD = {"renewed": {"duration": "600s", "yieldIn": "600s"}}
NO_LEADER = {
    "error": {
        "status": "UNAVAILABLE",
        "details": [{"@type": "google.rpc.ErrorInfo", "domain": "tenure.dev", "reason": "NO_RAFT_LEADER"}],
    }
}


UNKNOWN_CALL = {
    "error": {
        "status": "UNIMPLEMENTED",
        "details": [{"@type": "google.rpc.ErrorInfo", "domain": "tenure.dev", "reason": "UNKNOWN_CALL"}],
    }
}
SILENCE = {"silent": True}


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        replica, body = self.server, json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        message = {"outcome": "RELEASED"}
        if self.path.endswith("/acquire"):
            token = next(replica.tokens)
            replica.events.append(f"grant {token}")
            message = {"granted": {"lease": {"token": token}}}
        elif self.path.endswith("/renew"):
            results = [replica.renewal if item["token"] == 1 else RENEWED for item in body["items"]]
            message = NO_LEADER if NO_LEADER in results else {"results": results}
        elif self.path.endswith("/report"):
            message = replica.report_errors.pop() if replica.report_errors else {}
            replica.reports.put(body)
            if message is SILENCE:
                self.rfile.read()
        elif "token" in body:
            replica.events.append(f"release {body['token']}")
            message = replica.release_errors.pop() if replica.release_errors else message
            replica.releases.put((body, dict(parse_qsl(self.headers.get("Tenure-Report", "")))))
        with suppress(OSError):
            self.send_response(503 if message is NO_LEADER else 404 if message is UNKNOWN_CALL else 200)
            self.end_headers()
            self.wfile.write(json.dumps({"header": {}, **message}).encode() + b"\n")

    def log_message(self, *_):
        pass


class Replica(ThreadingHTTPServer):
    """Grants every request. `renewal` is its response to renewals of the first token."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.url, self.tokens = f"http://127.0.0.1:{self.server_port}", itertools.count(1)
        self.renewal, self.release_errors = RENEWED, []
        self.events, self.releases = [], queue.Queue()
        self.report_errors, self.reports = [], queue.Queue()

    def report(self, token=1):
        body, report = self.releases.get(timeout=TIMEOUT)
        assert body["token"] == token
        return report


@pytest.fixture
def replica():
    with Replica() as replica:
        threading.Thread(target=replica.serve_forever, args=(0.01,), daemon=True).start()
        yield replica
        replica.shutdown()


@pytest.fixture
def client(replica):
    # With two URLs no release is hedged, so the requests can be counted.
    with tenure.Client([replica.url, replica.url + "/v"], discovery=False) as client:
        yield client


def notice_loss(hold, late):
    """Lets a hold read the clock `late` seconds after its give-up time."""
    with pytest.MonkeyPatch.context() as patch:
        at = hold._give_up.plus(late)
        patch.setattr(clock, "now", lambda: at)
        assert hold.reason() == "NOT_RENEWED"


@pytest.mark.parametrize("case", CASES, ids=lambda case: case["name"])
def test_a_missed_deadline_has_the_cause_of_the_vectors(case):
    times = [None if case[key] is None else case[key] / 1000 for key in ("due_ms", "sent_ms", "give_up_ms", "now_ms")]
    cause, duration, stopped = missed_deadline(*times)
    expected = case["cause"], case["duration_ms"], case["stopped_ms"]
    assert (cause, round(duration * 1000), round(stopped * 1000)) == expected


def test_the_header_is_ascii_and_its_message_is_cut_between_characters():
    assert Report("PAUSED", "", 9.8, 1799080000.123).header() == (
        "cause=PAUSED&duration_ms=9800&stop_time_ms=1799080000123"
    )
    assert Report("FAILED", "a&\r\n\ud800").header() == "cause=FAILED&message=a%26%0D%0A%3F"
    assert Report("FAILED", "a" + "é" * 200).header() == "cause=FAILED&message=a" + "%C3%A9" * 127


def test_an_old_replica_gets_one_release_with_the_same_body(replica, client):
    assert client.lease("a").acquire().release()
    client.close()
    assert list(replica.releases.queue) == [({"token": 1}, {"cause": "RELEASED"})]


def test_a_retry_has_the_same_report(replica, client):
    replica.release_errors.append(NO_LEADER)
    with client.lease("a"):
        pass
    assert replica.report() == replica.report() == {"cause": "FINISHED"}


@pytest.mark.parametrize(
    ("error", "report"),
    [
        (ValueError("secret"), {"cause": "FAILED", "message": "ValueError"}),
        (SystemExit(3), {"cause": "FAILED", "message": "exit code 3"}),
        (SystemExit("secret"), {"cause": "FAILED", "message": "SystemExit"}),
        (SystemExit(0), {"cause": "SHUTDOWN"}),
        (SystemExit(143), {"cause": "SHUTDOWN"}),
        (KeyboardInterrupt(), {"cause": "SHUTDOWN"}),
        (GeneratorExit(), {"cause": "RELEASED"}),
    ],
)
def test_a_block_that_raises(replica, client, error, report):
    with pytest.raises(type(error)), client.lease("a"):
        raise error
    assert replica.report() == report


def test_a_failed_result_is_reported_without_its_text(replica, client):
    with client.lease("a") as lease:
        lease.set_result(tenure.HoldResult.failure(3, "secret"))
    assert replica.report() == {"cause": "FAILED", "message": "error"}


def test_a_cancelled_task_is_a_shutdown(replica):
    async def main():
        async with tenure.aio.Client(replica.url, discovery=False) as client, client.lease("a"):
            asyncio.current_task().cancel()
            await asyncio.sleep(TIMEOUT)

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(main())
    assert replica.report() == {"cause": "SHUTDOWN"}


def test_closing_stopping_a_heartbeat_and_exiting_are_shutdowns(replica, client):
    client.heartbeat("n").start().stop()
    assert replica.report(1) == {"cause": "SHUTDOWN"}
    client.lease("a", stop_before=0).acquire()
    client.close()
    assert replica.report(2) == {"cause": "SHUTDOWN"}
    program = f"import tenure; c = tenure.Client('{replica.url}', release_at_exit=True); c.lease('a').acquire()"
    subprocess.run([sys.executable, "-c", program], check=True, timeout=TIMEOUT)
    assert replica.report(3) == {"cause": "SHUTDOWN"}


def test_a_grant_that_the_application_never_received_has_no_report(replica, client):
    job = client.lease("a")._acquire(threading.current_thread())
    until(lambda: job.is_done)
    job.abandon()
    assert replica.report() == {}


@pytest.mark.parametrize("form", ["release", "block"])
def test_a_holder_that_has_heard_of_a_yield_request_has_yielded(replica, client, form):
    def work(lease):
        assert lease.yield_requested.wait(TIMEOUT)
        lease.check()

    replica.renewal = YIELD
    if form == "release":
        work(lease := client.lease("a", **EAGER).acquire())
        lease.release()
    else:
        with client.lease("a", **EAGER) as lease:
            work(lease)
    assert replica.report() == {"cause": "YIELDED"}


@pytest.mark.parametrize(("reason", "report"), [("PREEMPTED", {"cause": "YIELDED"}), ("REVOKED", {}), ("EXPIRED", {})])
def test_a_lease_that_the_cluster_has_ended(replica, client, reason, report):
    replica.renewal = {"lost": {"reason": reason}}
    with pytest.raises(ValueError), client.lease("a", **EAGER) as lease:
        lease.lost.wait(TIMEOUT)
        raise ValueError
    assert replica.report() == report


@pytest.mark.parametrize("cause", ["FINISHED", "SHUTDOWN", "UNHEALTHY", "YIELDED", "PAUSED"])
def test_the_end_of_a_term(replica, client, cause):
    shutdown, sick = threading.Event(), threading.Event()

    def work(term):
        stops = {
            "SHUTDOWN": shutdown.set,
            "UNHEALTHY": sick.set,
            "YIELDED": lambda: setattr(replica, "renewal", YIELD),
            "PAUSED": lambda: notice_loss(term._hold, 1000),
        }
        if cause in stops:
            stops[cause]()
            term.cancelled.wait(TIMEOUT)

    health = {"health_check": lambda: not sick.is_set(), "health_check_interval": 0.02}
    client.election("a", **EAGER).run_until(shutdown, work, on_stopped=shutdown.set, **health)
    assert replica.report()["cause"] == cause


def test_a_pause_outranks_the_failure_that_follows(replica, client):
    with pytest.raises(ValueError), client.lease("a", duration=600, renew_every=100, stop_before=0) as lease:
        begun = time.time()
        notice_loss(lease._hold, 1000)
        raise ValueError
    report = replica.report()
    assert (report["cause"], report["duration_ms"]) == ("PAUSED", "1498799")
    assert begun - 1 <= int(report["stop_time_ms"]) / 1000 + 1498.799 <= time.time() + 1


def test_failed_renewals_report_the_last_reason_of_a_replica(replica, client):
    replica.renewal = NO_LEADER
    lease = client.lease("a", **EAGER).acquire()
    until(lambda: lease._hold.last_error and lease._hold.last_error.reason)
    notice_loss(lease._hold, 0)
    pytest.raises(tenure.LeaseLost, lease.release)
    report = replica.report()
    assert (report["cause"], report["message"]) == ("NO_RESPONSE", "NO_RAFT_LEADER")


def test_a_replaced_holder_reports_that_once_without_being_released(replica, client):
    replica.renewal, replica.release_errors = {"lost": {"reason": "RECLAIMED"}}, [NO_LEADER]
    client.lease("a", **EAGER).acquire()
    assert replica.releases.get(timeout=TIMEOUT) == ({"token": 1}, {"cause": "REPLACED"})
    client.close()
    assert replica.releases.empty()


def test_a_client_that_reclaims_its_own_lease_is_not_replaced(replica, client):
    first = client.lease("a", holder="me", **EAGER).acquire()
    client.lease("a", holder="me", reclaim=True).acquire(blocking=False).release()
    replica.renewal = {"lost": {"reason": "RECLAIMED"}}
    assert first.lost.wait(TIMEOUT)
    client.close()
    assert replica.events == ["grant 1", "grant 2", "release 2"]


def test_a_heartbeat_reports_its_pause_after_it_has_the_lease_again(replica, client):
    with client.heartbeat("n", duration=600) as heartbeat:
        notice_loss(heartbeat.lease._hold, 1000)
        assert replica.report()["cause"] == "PAUSED"
        assert replica.events == ["grant 1", "grant 2", "release 1"]


def test_a_report_without_a_release_has_the_times_of_the_api():
    expected = {"cause": "PAUSED", "duration": "9.800s", "stopTime": "2027-01-04T16:26:40.123Z"}
    assert json_of(Report("PAUSED", "", 9.8, 1799080000.123).header()) == expected


def fail_a_term(replica, style, error=ValueError):
    """Returns the seconds from the work's failure until its exception has left a closed client."""
    failed = []

    def work(_):
        failed.append(time.monotonic())
        raise error("secret")

    async def async_work(term):
        work(term)

    async def run():
        async with tenure.aio.Client(replica.url, discovery=False) as client:
            await client.election("a").run_until(asyncio.Event(), async_work)

    with pytest.raises(error, match="secret"):
        if style == "asyncio":
            asyncio.run(run())
        else:
            with tenure.Client(replica.url, discovery=False) as client:
                client.election("a").run_until(threading.Event(), work)
    return time.monotonic() - failed[0]


@pytest.mark.parametrize("style", ["threads", "asyncio"])
@pytest.mark.parametrize("response", [{}, UNKNOWN_CALL, SILENCE], ids=["known", "unknown", "silent"])
def test_work_that_raises_is_reported_without_a_release(replica, caplog, style, response):
    replica.report_errors = [response]
    assert fail_a_term(replica, style) < (2 if response is SILENCE else 0.45)
    report, result = {"cause": "FAILED", "message": "ValueError"}, {"failed": True, "code": 0, "message": "ValueError"}
    assert replica.reports.get_nowait() == {"token": 1, "report": report, "result": result}
    assert (replica.reports.qsize(), replica.events, caplog.messages) == (0, ["grant 1"], [])


def test_work_without_memory_is_not_reported(replica):
    fail_a_term(replica, "threads", MemoryError)
    assert replica.reports.empty()


def test_a_report_is_retried_until_a_replica_rejects_it(replica, client):
    replica.report_errors, shutdown = [UNKNOWN_CALL, NO_LEADER], threading.Event()

    def work(term):
        # The shutdown is polled, so another term may begin.
        if term.token == 1:
            notice_loss(term._hold, 1000)
            term.check()

    client.election("a", **EAGER).run_until(shutdown, work, on_stopped=shutdown.set)
    assert [replica.reports.get(timeout=TIMEOUT)["report"]["cause"] for _ in range(2)] == ["PAUSED"] * 2
    with pytest.raises(queue.Empty):
        replica.reports.get(timeout=1)
