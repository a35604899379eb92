"""Credentials from memory, and tokens that are replaced late."""

import signal
import threading

import pytest
from cluster import ONE
from secure import SecureCluster
from support import TIMEOUT, queue_of, until

import tenure


@pytest.fixture
def secure():
    with SecureCluster(ONE) as cluster:
        yield cluster


def pems(secure):
    files = {"ca_pem": "ca.pem", "cert_pem": "user-alice.pem", "key_pem": "user-alice.key"}
    return {option: (secure.secrets / file).read_text() for option, file in files.items()}


def test_credentials_from_memory_beat_the_environment(secure, monkeypatch):
    for variable in "TENURE_CA", "TENURE_CERT", "TENURE_KEY":
        monkeypatch.setenv(variable, "missing.pem")
    given = pems(secure)
    joined = {"ca_pem": given["ca_pem"].encode(), "cert_pem": given["cert_pem"] + given["key_pem"]}
    for options in given, joined:
        with tenure.Client(secure.urls, **options) as client, client.lease("a"):
            assert client.history("a")[0].principal == "user:alice"
    for wrong, text in ({"key_pem": "secret"}, "key_pem has no private key"), ({"ca": "ca.pem"}, "either ca"):
        with pytest.raises(tenure.Misuse, match=text) as error:
            tenure.Client(secure.urls, **{**given, **wrong})
        assert "secret" not in str(error.value)


def test_a_standby_survives_a_late_token_but_a_newcomer_fails_at_once(secure, pool):
    tokens = [secure.token]
    leader = tenure.Client(secure.urls, **pems(secure))
    with leader, tenure.Client(secure.urls, ca=secure.secrets / "ca.pem", token=lambda: tokens[-1]) as client:

        def lead(election):
            return election.run_until(threading.Event(), id)

        with leader.lease("a"):
            election = client.election("a")
            standby = pool.submit(lead, election)
            until(lambda: queue_of(leader, "a"))
            (secure.secrets / "tokens.toml").write_text("")
            new = secure.add_token("ci", "token")
            secure.processes[1].send_signal(signal.SIGHUP)
            until(lambda: isinstance(election.status().last_error, tenure.Refused))
            with pytest.raises(tenure.Refused, match="CREDENTIALS_INVALID"):
                lead(client.election("a"))
            tokens.append(new)
        standby.result(TIMEOUT)
        assert election.status().terms == 1
