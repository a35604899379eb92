"""Runs scenes in the lab, one after the other. A failed scene does not stop the others."""

import signal
import sys
import time
import traceback

from pods import network, scenes
from pods.cluster import wait_for_nodes
from pods.layout import NODES
from pods.namespace import Namespace


def passes(scene: scenes.Scene) -> bool:
    print(f"=== {scene.name}")
    began, passed = time.monotonic(), True
    try:
        for node in NODES:
            network.restore(node)
        wait_for_nodes()
        scene.play()
    except Exception:  # noqa: BLE001 - It is reported, and fails the run.
        traceback.print_exc()
        passed = False
    print(f"{'ok' if passed else 'FAILED'} {scene.name} ({time.monotonic() - began:.0f} s)")
    return passed


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("ended by SIGTERM"))
    Namespace.keep = "--keep" in sys.argv
    chosen = scenes.choose([name for name in sys.argv[1:] if name != "--keep"])
    if failed := [scene.name for scene in chosen if not passes(scene)]:
        sys.exit(f"failed scenes: {' '.join(failed)}")


if __name__ == "__main__":
    main()
