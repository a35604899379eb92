"""A loss of quorum, which all leases of one cluster go through together."""

from __future__ import annotations

import json
import re
import threading
import time
from datetime import UTC, datetime

from behaviour.checks import expect
from behaviour.driver import Json
from cluster import Cluster

from .why import expect_seconds, span, tenure

SECONDS = 25
# The cluster measures from its last log entry before the outage to its first one afterwards. A Raft leader that
# has not yet noticed the loss still proposes entries, so the result can also be too short.
MAX_SHORTFALL, SLACK = 4, 8
MIN_LEASES_IN_GROUP = 3


class Outage:
    """`length` is the time from the loss of two replicas until the cluster was seen to be ready again."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.length, self._since = cluster, 0.0, ""
        self._lock = threading.Lock()

    def endure(self) -> None:
        """Returns after the outage. The first caller causes it."""
        with self._lock:
            if self._since:
                return
            self._since, began = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ"), time.monotonic()
            victims = self.cluster.nodes[1:]
            for node in victims:
                self.cluster.kill(node)
            time.sleep(SECONDS)
            for node in victims:
                self.cluster.start(node)
            self.cluster.wait_until_ready()
            self.length = time.monotonic() - began

    def expect_named(self, outage: Json, text: str) -> None:
        """Fails unless the JSON output and the text both have this outage."""
        expect_seconds(outage.get("duration"), SECONDS - MAX_SHORTFALL, self.length + SLACK, "the outage")
        expect(re.search(f"had no quorum for {span(outage['duration'])}", text), "the text does not name the outage")

    def check_history(self, names: list[str], reporting: int) -> str:
        """Checks that these leases ended together, and returns the summary that says so."""
        command = self.cluster.env["TENURE_ENDPOINTS"], "history", "-A", "--since", self._since
        document, text = json.loads(tenure(*command, "-o", "json")), tenure(*command)
        for name in names:
            expect(re.search(rf"(?<![\w-]){name}\s", text), f"the history lacks {name}:\n{text}")
        expect("DUPLICATE_HOLDER" not in text, f"the history has a duplicate holder:\n{text}")
        expect(document.get("together"), f"no leases have ended together:\n{text}")
        # The leases of older SDKs may expire much later, and then form another group.
        group = document["together"][0]
        expect(group["leases"] >= reporting, f"fewer than {reporting} leases have ended together:\n{text}")
        expect(group.get("cause") == "NO_QUORUM", f"the common cause is not NO_QUORUM:\n{text}")
        expect("ended together" in group["summary"] and group["summary"] in text, f"no summary is printed:\n{text}")
        self.expect_named(group.get("outage", {}), group["summary"])
        return str(group["summary"])
