"""The driver for the suite of behaviour, whose protocol is in sdk-tests/README.md."""

from __future__ import annotations

import asyncio
import json
import sys
import traceback
from contextlib import suppress
from datetime import timedelta
from typing import Any

import tenure

Json = dict[str, Any]

DURATIONS = {"timeout_ms": "request_timeout", "duration_ms": "duration"}


def options_of(command: Json) -> Json:
    options = {key: value for key, value in command.items() if key not in ("do", "name", "steps", "typed", "extra")}
    for field, option in DURATIONS.items():
        if field in options:
            milliseconds = options.pop(field)
            options[option] = timedelta(milliseconds=milliseconds) if command.get("typed") else milliseconds / 1e3
    return {**options, **command.get("extra", {})}


class Driver:
    """The client and the leases. Each method is a command."""

    def __init__(self) -> None:
        self.leases: dict[str, tenure.Lease] = {}

    def connect(self, command: Json) -> Json:
        self.client = tenure.Client(**options_of(command))
        return {"shown": repr(self.client)}

    def acquire(self, command: Json) -> Json:
        lease = self.client.lease(command["name"], timeout=0, **options_of(command)).__enter__()
        self.leases[command["name"]] = lease
        return {"token": lease.token}

    def campaign(self, command: Json) -> Json:
        lease = self.leases[command["name"]] = self.client.election(command["name"], **options_of(command)).campaign()
        return {"token": lease.token}

    def held(self, command: Json) -> Json:
        return {"held": self.leases[command["name"]].valid}

    def release(self, command: Json) -> Json:
        self.leases[command["name"]].release()
        return {}

    def cancelled(self, command: Json) -> Json:
        async def main() -> None:
            client = tenure.aio.Client()
            lease = await client.lease(command["name"], **options_of(command)).acquire(blocking=False)
            for step in command["steps"]:
                task = asyncio.create_task(lease.release() if step == "release" else client.close())
                await asyncio.sleep(0)
                task.cancel()
                with suppress(asyncio.CancelledError, tenure.TenureError):
                    await task

        asyncio.run(main())
        return {}


def main() -> None:
    driver = Driver()
    for line in sys.stdin:
        command = json.loads(line)
        try:
            answer = {"ok": True, **getattr(driver, command["do"])(command)}
        except Exception:
            # A limit of 0 leaves out the lines of source, whose words a scene would take for those of the error.
            answer = {"ok": False, "error": traceback.format_exc(limit=0)}
        print(json.dumps(answer), flush=True)
        if "close" in command.get("steps", ()):
            return


if __name__ == "__main__":
    main()
