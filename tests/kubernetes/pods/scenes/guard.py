"""The sidecar recipe of `tenure guard`."""

import json
import re
from typing import Any

from machine import HOME

from pods.commands import command, within
from pods.layout import PROJECT, REPOSITORY
from pods.release import Release
from pods.scenes import scene
from pods.scenes.outages import install

SECRET_KEYS = {"ca": "ca.crt", "cert": "tls.crt", "key": "tls.key"}


def deploy(release: Release, shares_processes: bool) -> None:
    """Applies the recipe with the lab's image and endpoint."""
    recipe = (PROJECT / "packaging/kubernetes/guard-sidecar.yaml").read_text()
    recipe = re.sub(r"registry\.example\.com/tenure:\S+", f"{REPOSITORY}:next", recipe)
    recipe = recipe.replace("tenure.tenure.svc", release.service)
    if not shares_processes:
        recipe, count = re.subn("shareProcessNamespace: true", "shareProcessNamespace: false", recipe)
        assert count == 1, "the recipe does not let the guard see the application's children"
    release.kubectl("apply", "--validate=false", "-f", "-", stdin=recipe)
    release.kubectl("rollout", "status", "deployment/app", "--timeout=180s", timeout=200)


def kill_application(pod: Any) -> None:
    """Sends SIGKILL from the node, because nothing inside a container can kill its PID 1."""
    container = pod["status"]["containerStatuses"][0]["containerID"].removeprefix("containerd://")
    socket = HOME / pod["spec"]["nodeName"] / "containerd.sock"
    command("ctr", f"--address={socket}", "--namespace=k8s.io", "tasks", "kill", "--signal=SIGKILL", container)


def crash_leader(release: Release) -> None:
    def status() -> Any:
        return json.loads(release.tenure("get", "main", "-o", "json"))["status"]

    def is_guarded(pod: Any) -> bool:
        return "guarded by" in release.kubectl("logs", pod["metadata"]["name"], "-c", "app")

    pods = release.get("pods", "-l", "app=app")["items"]
    assert len(pods) == 2, f"the recipe has {len(pods)} pods"
    within(120, lambda: all(map(is_guarded, pods)), "both candidates say that they are guarded")
    within(120, lambda: status()["waiters"], "the election has a leader and a standby")
    before = status()
    leader, standby = sorted(pods, key=lambda pod: pod["metadata"]["name"] not in before["holder"])
    kill_application(leader)
    within(60, lambda: standby["metadata"]["name"] in status().get("holder", ""), "the standby leads")
    why = release.tenure("why", "main")
    assert before["holder"] in why and "its process died" in why, why


@scene()
def guard_sidecar() -> None:
    """The guard ends the lease of a killed leader, with separate PID namespaces and with a shared one."""
    with Release("guard") as release:
        install(release)
        release.put_secret("app-tenure", {SECRET_KEYS[name]: text for name, text in release.credentials().items()})
        for shares_processes in (False, True):
            deploy(release, shares_processes)
            crash_leader(release)
            release.kubectl("delete", "deployment/app", "--cascade=foreground")
            within(120, lambda: not release.get("pods", "-l", "app=app")["items"], "the application stops")
