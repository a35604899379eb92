"""A TCP relay that delays responses: `delay.py HOST TARGET PORT...`.

Each line of stdin sets the delay in seconds, and is echoed. The relay is a process, so the runner cannot slow it down.
"""

from __future__ import annotations

import asyncio
import sys
import threading
from collections.abc import Iterable
from contextlib import suppress


class DelayRelay:
    """Passes each of these ports of `host` on to the same port of `target`, until the process ends."""

    def __init__(self, host: str, target: str, ports: Iterable[int]) -> None:
        # The seconds by which responses from now on are late.
        self.delay = 0.0
        self._target, self._loop = target, asyncio.new_event_loop()
        # The loop has only weak references to its tasks.
        self._tasks: set[asyncio.Task[None]] = set()
        for port in ports:
            self._loop.run_until_complete(asyncio.start_server(self._accept, host, port, backlog=1024))
        threading.Thread(target=self._loop.run_forever, daemon=True).start()

    def _accept(self, requests: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        task = asyncio.create_task(self._serve(requests, client))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _serve(self, requests: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        try:
            responses, replica = await asyncio.open_connection(self._target, client.get_extra_info("sockname")[1])
        except OSError:
            client.close()
        else:
            await asyncio.gather(self._copy(requests, replica, False), self._copy(responses, client, True))

    async def _copy(self, source: asyncio.StreamReader, sink: asyncio.StreamWriter, is_late: bool) -> None:
        def deliver(data: bytes) -> None:
            if not data:
                sink.close()
            elif not sink.is_closing():
                sink.write(data)

        due = 0.0
        while True:
            data = b""
            with suppress(OSError):
                data = await source.read(1 << 16)
            # Times must increase, or a shorter delay would reorder the bytes.
            due = max(due + 1e-6, self._loop.time() + (self.delay if is_late else 0))
            self._loop.call_at(due, deliver, data)
            if not data:
                return


relay = DelayRelay(sys.argv[1], sys.argv[2], map(int, sys.argv[3:]))
for line in sys.stdin:
    relay.delay = float(line)
    print(line, end="", flush=True)
