"""The result of a hedged release, against a mock server."""

import json
import threading
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from support import TIMEOUT

import tenure


@pytest.mark.parametrize("is_hedge_silent", [True, False])
@pytest.mark.parametrize("seconds_ago", [0.5, 600])
def test_already_released_is_a_success_only_if_it_happened_during_the_call(is_hedge_silent, seconds_ago):
    first, hedged, ended = threading.Lock(), threading.Event(), threading.Event()

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.rfile.read(int(self.headers["Content-Length"]))
            lease = {"namespace": "default", "name": "a", "token": "1", "duration": "60s"}
            message = {"granted": {"token": "1", "lease": lease}, "lease": {}}
            if self.path.endswith("/release"):
                message = {"outcome": "ALREADY_RELEASED", "releasedAgo": f"{seconds_ago}s"}
                if first.acquire(blocking=False):
                    hedged.wait(TIMEOUT)
                    time.sleep(1.3 if is_hedge_silent else 0.5)
                else:
                    hedged.set()
                    ended.wait(TIMEOUT if is_hedge_silent else 0)
            with suppress(OSError):
                self.send_response(200)
                self.end_headers()
                self.wfile.write(json.dumps({"header": {}, **message}).encode() + b"\n")

        do_POST = do_GET

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            with tenure.Client(urls=f"http://127.0.0.1:{server.server_port}", discovery=False) as client:
                lease = client.lease("a", duration=60, raise_on_loss=False).acquire()
                assert lease.release() is (seconds_ago < 1)
        finally:
            ended.set()
            server.shutdown()
