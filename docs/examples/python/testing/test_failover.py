"""Tests how an application reacts to a lost lease. Run it with pytest."""

from tenure.testing import TestServer

pytest_plugins = ["tenure.testing"]  # This line can also stand in the top conftest.py.


def test_the_leader_is_told_of_a_revoked_lease(tenure_server: TestServer) -> None:
    lease = tenure_server.client().election("scheduler").campaign()
    tenure_server.revoke("scheduler")
    assert lease.lost.wait(30)
    assert lease.lost_reason == "REVOKED"


def test_the_leader_stops_in_an_outage_and_leads_again(tenure_server: TestServer) -> None:
    election = tenure_server.client().election("scheduler", duration=3)
    lease = election.campaign()
    tenure_server.pause()
    assert lease.lost.wait(30)
    tenure_server.resume()
    assert election.campaign().token > lease.token
