"""Assembles container images from local files and imports them on every node. The lab has no registry."""

import hashlib
import json
import re
import shutil
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

from machine import HOME, run

from pods.layout import (
    BIN,
    MANUAL_REPOSITORY,
    NODES,
    PREVIOUS_BIN,
    PREVIOUS_IMPORTED,
    PREVIOUS_VERSION,
    PROGRAMS,
    REPOSITORY,
    TOO_OLD_TAG,
)

PAUSE = "lab.invalid/pause:1"
# Add only programs that debian:bookworm-slim has, because the Dockerfile builds on it.
UTILITIES = """sh basename cat chmod cp cut date dirname env false getent grep head id ln ls mkdir mktemp mv rm rmdir
seq sleep sort sync tail tar tee test timeout touch tr true wc"""
# The settings, the user and the directories follow the Dockerfile.
SETTINGS = {
    "Entrypoint": ["tenured"],
    "Cmd": ["serve", "--config", "/etc/tenure/node.toml"],
    "User": "7400:7400",
    "WorkingDir": "/var/lib/tenure",
    "Env": ["PATH=/usr/local/bin:/usr/bin"],
}
OWNED_FOLDERS = ("var/lib/tenure", "var/backups/tenure", "authority", "certificates")
ETC = {
    "passwd": "tenure:x:7400:7400::/home/tenure:/usr/sbin/nologin\n",
    "group": "tenure:x:7400:\n",
    "nsswitch.conf": "hosts: files dns\n",
}


def current_version() -> str:
    return run("tenured", "--version").split()[1]


def load_pause() -> None:
    _load([PAUSE], {"Entrypoint": ["/pause"], "User": "65535:65535"}, lambda root: shutil.copy(BIN / "pause", root))


def load_current() -> None:
    tags = [f"{name}:{tag}" for name in (REPOSITORY, MANUAL_REPOSITORY) for tag in (current_version(), "next")]
    _load(tags, SETTINGS, lambda root: _fill(root, BIN))


def load_previous() -> None:
    tags = [f"{name}:{PREVIOUS_VERSION}" for name in (REPOSITORY, MANUAL_REPOSITORY)]
    _load([*tags, f"{REPOSITORY}:{TOO_OLD_TAG}"], SETTINGS, lambda root: _fill(root, PREVIOUS_BIN))
    PREVIOUS_IMPORTED.touch()


def _fill(root: Path, programs: Path) -> None:
    for name in ("bin", "lib", "lib64"):
        (root / "usr" / name).mkdir(parents=True)
        (root / name).symlink_to(f"usr/{name}")
    files = {f"usr/local/bin/{name}": programs / name for name in PROGRAMS}
    files |= {f"usr/bin/{name}": Path("/usr/bin", name) for name in UTILITIES.split()}
    files |= {name: Path("/", name) for name in re.findall(r"[ \t]/(\S+)", run("ldd", *files.values()))}
    for name, source in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(source, root / name)
    (root / "etc").mkdir()
    for name, text in ETC.items():
        (root / "etc" / name).write_text(text)
    run("install", "-d", "-m", "1777", root / "tmp")
    run("install", "-d", "-m", "700", "-o", "7400", "-g", "7400", *(root / name for name in OWNED_FOLDERS))


def _load(tags: list[str], settings: object, fill: Callable[[Path], object]) -> None:
    """Imports an image with one layer, in the format of `docker save`."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        root, layer, archive = folder / "root", folder / "layer.tar", folder / "image.tar"
        root.mkdir()
        fill(root)
        run("tar", "-C", root, "-cf", layer, ".")
        config = {
            "architecture": run("dpkg", "--print-architecture").strip(),
            "os": "linux",
            "config": settings,
            "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer.read_bytes()).hexdigest()}"]},
        }
        manifest = [{"Config": "config.json", "Layers": [layer.name], "RepoTags": tags}]
        (folder / "config.json").write_text(json.dumps(config))
        (folder / "manifest.json").write_text(json.dumps(manifest))
        run("tar", "-C", folder, "-cf", archive, "config.json", "manifest.json", layer.name)
        for node in NODES:
            ctr = ("ctr", f"--address={HOME / node}/containerd.sock", "--connect-timeout=120s", "--namespace=k8s.io")
            run(*ctr, "images", "import", archive)


if __name__ == "__main__":
    {"current": load_current, "previous": load_previous}[sys.argv[1]]()
