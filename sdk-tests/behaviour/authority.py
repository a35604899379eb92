"""Certificates and keys as OpenSSL makes them."""

from __future__ import annotations

import subprocess
from pathlib import Path

CLUSTER = "test"
KEY_TYPES = {
    "ec": "-algorithm EC -pkeyopt ec_paramgen_curve:P-256",
    "ec384": "-algorithm EC -pkeyopt ec_paramgen_curve:P-384",
    "rsa": "-algorithm RSA -pkeyopt rsa_keygen_bits:2048",
    "ed25519": "-algorithm ED25519",
}


def openssl(arguments: str, given: str = "", folder: Path | None = None) -> str:
    """Returns what openssl prints when it reads the given text."""
    command = ["openssl", *arguments.split()]
    done = subprocess.run(command, input=given, cwd=folder, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise RuntimeError(f"openssl {arguments} has failed: {done.stderr}")
    return done.stdout


class Authority:
    """An authority with a folder of its own. Each owner of a certificate has NAME.pem and NAME.key there."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.file = folder / "ca.pem"
        folder.mkdir()
        # The configuration of the machine would add the extensions of an authority to every certificate.
        (folder / "openssl.cnf").write_text("[req]\ndistinguished_name = name\n[name]\n")
        self._make("ca", "ec", "", "basicConstraints=critical,CA:TRUE", "keyUsage=critical,keyCertSign")

    def sign_member(self, names: str) -> None:
        """Makes the files `member` for the replica 1, with these alternative names."""
        uri = f"URI:tenure://{CLUSTER}/member/1"
        self._sign("member", "ec", f"subjectAltName={uri},{names}", "extendedKeyUsage=serverAuth,clientAuth")

    def sign_user(self, name: str, key_type: str = "ec") -> None:
        """Makes the files of a user. The key has the form PKCS #8."""
        self._sign(name, key_type, f"subjectAltName=URI:tenure://{CLUSTER}/user/{name}", "extendedKeyUsage=clientAuth")

    def pair(self, name: str) -> tuple[str, str]:
        """Returns the texts of a certificate and its key."""
        return (self.folder / f"{name}.pem").read_text(), (self.folder / f"{name}.key").read_text()

    def _sign(self, name: str, key_type: str, *extensions: str) -> None:
        self._make(name, key_type, "-CA ca.pem -CAkey ca.key", "authorityKeyIdentifier=keyid", *extensions)

    def _make(self, name: str, key_type: str, signer: str, *extensions: str) -> None:
        openssl(f"genpkey {KEY_TYPES[key_type]} -out {name}.key", folder=self.folder)
        added = " ".join(f"-addext {extension}" for extension in ("subjectKeyIdentifier=hash", *extensions))
        request = f"-key {name}.key -subj /O={self.folder.name}/CN={name} -days 2 {signer} {added}"
        openssl(f"req -config openssl.cnf -new -x509 {request} -out {name}.pem", folder=self.folder)
