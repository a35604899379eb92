"""Tests how an application reacts to a lost lease. Run it with pytest."""

import queue
import threading

from tenure import Term
from tenure.testing import TestServer

pytest_plugins = ["tenure.testing"]  # This line can also stand in the top conftest.py.


def start_candidate(server: TestServer) -> "queue.Queue[Term]":
    """Returns the terms of a new candidate. Closing the server ends it."""
    terms: queue.Queue[Term] = queue.Queue()

    def work(term: Term) -> None:
        terms.put(term)
        term.cancelled.wait()

    election = server.client().election("scheduler", duration=6)
    threading.Thread(target=election.run_until, args=(threading.Event(), work)).start()
    return terms


def test_the_leader_is_told_of_a_revoked_lease(tenure_server: TestServer) -> None:
    term = start_candidate(tenure_server).get(timeout=30)
    tenure_server.revoke("scheduler")
    assert term.cancelled.wait(30)
    assert term.cancel_reason == "REVOKED"


def test_the_leader_stops_in_an_outage_and_leads_again(tenure_server: TestServer) -> None:
    terms = start_candidate(tenure_server)
    first = terms.get(timeout=30)
    tenure_server.pause()
    assert first.cancelled.wait(30)
    tenure_server.resume()
    assert terms.get(timeout=30).token > first.token
