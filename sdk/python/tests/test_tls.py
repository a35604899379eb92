"""Certificates and tokens, against a replica that demands them."""

import shutil

import pytest
from cluster import FAILOVERS
from secure import SecureCluster
from support import proxy, until

import tenure


@pytest.fixture(scope="module")
def secure():
    cluster = SecureCluster(FAILOVERS)
    cluster.add_certificate("bob")
    with cluster:
        yield cluster


def principal(client):
    with client.lease("a"):
        return client.history("a")[0].principal


def test_a_certificate_names_the_caller_and_may_be_replaced(secure, monkeypatch, tmp_path):
    def install(user):
        monkeypatch.setenv("TENURE_CERT", shutil.copy(secure.secrets / f"user-{user}.pem", f"{tmp_path}/cert"))
        monkeypatch.setenv("TENURE_KEY", shutil.copy(secure.secrets / f"user-{user}.key", f"{tmp_path}/key"))

    install("alice")
    monkeypatch.setenv("TENURE_CA", str(secure.secrets / "ca.pem"))
    with tenure.Client(secure.urls, discovery=False) as client:
        assert principal(client) == "user:alice"
        install("bob")
        node = secure.urls.index(client.urls[0]) + 1
        secure.kill(node)
        secure.start(node)
        assert principal(client) == "user:bob"


def test_tokens_come_from_text_functions_and_changing_files(secure, tmp_path):
    ca, file = secure.secrets / "ca.pem", tmp_path / "token"
    for token in (secure.token, lambda: secure.token):
        with tenure.Client(secure.urls, ca=ca, token=token) as client:
            assert principal(client) == "user:ci"
    with tenure.Client(secure.urls, ca=ca, token_file=file) as client:
        for text, reason in (("", "CREDENTIALS_MISSING"), ("wrong", "CREDENTIALS_INVALID")):
            file.write_text(text)
            with pytest.raises(tenure.Refused, match=reason):
                client.get("a")
        file.write_text(secure.token)
        assert principal(client) == "user:ci"


def test_a_replica_with_another_authority_or_name_gets_no_request(secure):
    with proxy(secure.urls[0], bytes, "127.0.0.2") as url:
        for urls, options in ((secure.urls, {}), (url.replace("http:", "https:"), {"ca": secure.secrets / "ca.pem"})):
            with tenure.Client(urls, token=secure.token, request_timeout=0.5, **options) as client:
                until(
                    lambda: "CERTIFICATE_VERIFY_FAILED" in str(pytest.raises(tenure.NotApplied, client.put, "b").value)
                )


def test_credentials_are_not_sent_in_the_clear():
    for options in ({"token": "secret"}, {"ca": "ca.pem"}):
        with pytest.raises(tenure.Misuse, match="https"):
            tenure.Client("http://node-1.example.net:7403", **options)
