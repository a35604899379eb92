"""Certificates and tokens, against a replica that demands them."""

import shutil
import subprocess

import pytest
from cluster import BIN_DIR, Cluster
from support import proxy, until

import tenure


def tenured(folder, *args):
    return subprocess.run([BIN_DIR / "tenured", *args], cwd=folder, check=True, capture_output=True, text=True)


class SecureCluster(Cluster):
    def __init__(self):
        super().__init__()
        self.files = self.dir / "tenure-ca"
        self.https = [url.replace("http:", "https:") for url in self.urls]
        tenured(self.dir, "cert", "init")
        tenured(self.dir, "cert", "member", "--cluster", "test", "--name", self.host, "1", "2", "3")
        for user in ("alice", "bob"):
            tenured(self.dir, "cert", "user", "--cluster", "test", user)
        made = tenured(self.dir, "token", "ci")
        self.token = made.stdout
        (self.files / "tokens.toml").write_text(made.stderr[made.stderr.index("[[token]]") :])

    def start(self, node):
        self._more_config = f"""
            [security]
            cluster = "test"
            ca = "{self.files}/ca.pem"
            cert = "{self.files}/member-{node}.pem"
            key = "{self.files}/member-{node}.key"
            client.tokens = "{self.files}/tokens.toml"
        """
        super().start(node)


@pytest.fixture(scope="module")
def secure():
    with SecureCluster() as cluster:
        yield cluster


def principal(client):
    with client.lease("a"):
        return client.history("a")[0].principal


def test_a_certificate_names_the_caller_and_may_be_replaced(secure, monkeypatch, tmp_path):
    def install(user):
        monkeypatch.setenv("TENURE_CERT", shutil.copy(secure.files / f"user-{user}.pem", f"{tmp_path}/cert"))
        monkeypatch.setenv("TENURE_KEY", shutil.copy(secure.files / f"user-{user}.key", f"{tmp_path}/key"))

    install("alice")
    monkeypatch.setenv("TENURE_CA", str(secure.files / "ca.pem"))
    with tenure.Client(secure.https, discovery=False) as client:
        assert principal(client) == "user:alice"
        install("bob")
        node = secure.https.index(client.urls[0]) + 1
        secure.kill(node)
        secure.start(node)
        assert principal(client) == "user:bob"


def test_tokens_come_from_text_functions_and_changing_files(secure, tmp_path):
    ca, file = secure.files / "ca.pem", tmp_path / "token"
    for token in (secure.token, lambda: secure.token):
        with tenure.Client(secure.https, ca=ca, token=token) as client:
            assert principal(client) == "user:ci"
    with tenure.Client(secure.https, ca=ca, token_file=file) as client:
        for text, reason in (("", "CREDENTIALS_MISSING"), ("wrong", "CREDENTIALS_INVALID")):
            file.write_text(text)
            with pytest.raises(tenure.Refused, match=reason):
                client.get("a")
        file.write_text(secure.token)
        assert principal(client) == "user:ci"


def test_a_replica_with_another_authority_or_name_gets_no_request(secure):
    with proxy(secure.https[0], bytes, "127.0.0.2") as url:
        for urls, options in ((secure.https, {}), (url.replace("http:", "https:"), {"ca": secure.files / "ca.pem"})):
            with tenure.Client(urls, token=secure.token, request_timeout=0.5, **options) as client:
                until(
                    lambda: "CERTIFICATE_VERIFY_FAILED" in str(pytest.raises(tenure.NotApplied, client.put, "b").value)
                )


def test_credentials_are_not_sent_in_the_clear():
    for options in ({"token": "secret"}, {"ca": "ca.pem"}):
        with pytest.raises(tenure.Misuse, match="https"):
            tenure.Client("http://node-1.example.net:7403", **options)
