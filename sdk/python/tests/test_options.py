"""Durations, URLs and files as programs give them. The suite in sdk-tests has what all SDKs share."""

import subprocess
import sys
from base64 import b64encode
from datetime import timedelta
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
from support import start_term

import tenure
from tenure._core import files


@pytest.mark.parametrize("span", [timedelta(seconds=90), "1 min 30 s", 90])
def test_every_duration_may_have_its_unit(connect, namespace, span):
    client, short = connect(request_timeout=span, attempt_timeout=span), timedelta(milliseconds=10)
    with client.lease("a", duration=span, retention=span, stop_before=short, renew_every="1s", timeout=span) as lease:
        assert not lease.lost.wait(short) and client.lease("a").acquire(timeout=short) is None
    start_term(client.election("c", duration=span))
    with client.heartbeat("b", namespace=namespace, duration=span):
        with client.members("g").member(duration=span):
            assert {lease.duration for lease in client.list() if lease.held} == {90}
    assert client.get("a").retention == client.put("d", retention=span).retention == 90
    with client.watch("e") as events, pytest.raises(TimeoutError):
        events.next(short)


@pytest.mark.parametrize("value", [True, None, float("nan"), [3], "15"])
def test_what_is_no_duration_is_refused_by_the_name_of_its_option(client, value):
    with pytest.raises(tenure.Misuse, match="^duration"):
        client.lease("a", duration=value)


@pytest.mark.frameworks
def test_typed_programs_may_pass_durations_in_any_form(tmp_path):
    (tmp_path / "program.py").write_text("""
from datetime import timedelta
import tenure

def hold(client: tenure.Client, options: tenure.LeaseOptions) -> None:
    client.lease("a", **options)
    client.election("a", duration=timedelta(minutes=1))
    client.lease("a", duration=[1])  # type: ignore[arg-type]

hold(tenure.Client(request_timeout="5s"), {"duration": 3, "drain": "1m"})
""")
    checked = subprocess.run(
        [sys.executable, "-m", "mypy", "--strict", "program.py"], cwd=tmp_path, capture_output=True
    )
    assert checked.returncode == 0, checked.stdout.decode()


def test_the_password_of_a_url_goes_to_the_proxy_and_nowhere_else(pool):
    seen = []

    class Proxy(BaseHTTPRequestHandler):
        def do_GET(self):
            seen.append((self.headers["Host"], self.headers["Authorization"]))
            self.send_error(401)

    with HTTPServer(("127.0.0.1", 0), Proxy) as server:
        pool.submit(server.serve_forever, 0.05)
        host = f"127.0.0.1:{server.server_port}"
        with tenure.Client(f"http://app:open%2Fsesame@{host}", request_timeout=2) as client:
            error = pytest.raises(tenure.NotApplied, client.get, "a").value
            assert "sesame" not in f"{error} {client.urls}"
        server.shutdown()
    assert seen[0] == (host, "Basic " + b64encode(b"app:open/sesame").decode())


BLOCK = "-----BEGIN CERTIFICATE-----\nYQ==\n-----END CERTIFICATE-----\n"


@pytest.mark.parametrize("mark", ["", "\ufeff"])
def test_joined_and_indented_pem_files_are_read_like_clean_ones(mark):
    saved = mark + BLOCK.replace("\n", "\r\n  ").rstrip() + mark + BLOCK.replace("\n", "\r")
    assert files.tidy_pem("ca", "ca.pem", saved.encode()) == BLOCK.encode() * 2


@pytest.mark.parametrize(
    "second",
    [*map(BLOCK.encode, ["utf-16", "utf-16-le", "utf-32"]), BLOCK[:-8].encode(), BLOCK[1:].encode(), b"Zo\xeb"],
)
def test_a_bundle_with_other_bytes_or_an_incomplete_block_is_rejected_by_its_name(second):
    with pytest.raises(files.Unusable, match="ca.pem"):
        files.tidy_pem("ca", "ca.pem", BLOCK.encode() + second)
