"""Lets the real programs read recorded configuration files, policies, token files and manifests."""

import re
import shutil
from pathlib import Path

import yaml
from cluster import ONE, Cluster
from common import ISOLATED, run

# The configuration to which the docs add their sections.
BASE = """
node_id = 1
data_dir = "data"

[security]
cluster = "prod"
ca = "/etc/tenure/ca.pem"
cert = "/etc/tenure/member.pem"
key = "/etc/tenure/member.key"
"""
ROLE = '[[role]]\nname = "reader"\nallow = [{ cluster = ["status"] }]\n'
# The docs' names for the files of `tenured cert`.
COPIES = {
    "member.pem": "member-1.pem",
    "member.key": "member-1.key",
    "ca.crt": "other/ca.pem",
    "front-proxy-ca.crt": "other/ca.pem",
}
FOLDERS = re.compile(r"/etc/tenure|/var/(lib|backups)/tenure|/var/run/secrets/kubernetes.io/serviceaccount")


def is_accepted(name: str, record: Path, work: Path) -> None:
    """Runs `tenured check-config` on a file, or on the here-document of a script."""
    text = (record / name).read_text()
    if name.endswith(".sh"):
        [text] = re.findall(r"(?s)<<END\n(.*?)END", text.replace("$id", "1"))
    # The docs shorten a digest, and show quotas without the role that a policy needs.
    (work / "file.toml").write_text(text.replace("…", "0" * 60).replace("[quota.default]", f"{ROLE}[quota.default]"))
    if section := re.search(r"(?m)^\[+(role|quota|token)\b", text):
        text = f'[security.client]\n{"tokens" if section[1] == "token" else "policy"} = "/etc/tenure/file.toml"\n'
    (work / "tenured.toml").write_text(FOLDERS.sub(str(work), text if "node_id" in text else BASE + text))

    for command in "init --dir .", "member --dir . --cluster prod --name tenure-1 1", "init --dir other":
        run(work, "tenured", "cert", *command.split())
    for copy, original in COPIES.items():
        shutil.copy(work / original, work / copy)
    (work / "policy.toml").write_text(ROLE)
    (work / "token").write_text("token")
    run(work, *ISOLATED, "tenured", "check-config", "--config", "tenured.toml")


def is_applied(name: str, record: Path, work: Path) -> None:
    """Runs `tenure apply` on a manifest, whose leases must then have their holders."""
    with Cluster(ONE) as cluster:
        run(work, "tenure", "apply", "-f", record / name, **cluster.env)
        listed = run(work, "tenure", "list", "-A", **cluster.env)
    for lease in yaml.safe_load_all((record / name).read_text()):
        holder = lease["spec"].get("holder") or lease["spec"]["holderIdentity"]
        assert re.search(rf" {lease['metadata']['name']} +{holder} ", listed), listed
