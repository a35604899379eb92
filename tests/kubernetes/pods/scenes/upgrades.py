"""Upgrades from the previous chart, mistakes in values, and their repair."""

import re
import time

from pods.commands import fails, within
from pods.layout import CHART, PREVIOUS_CHART, REPOSITORY, TOO_OLD_TAG
from pods.network import silenced
from pods.release import Release
from pods.scenes import scene
from pods.workload import Workload

SECRET = "--set=security.existingSecret=tenure-members"


@scene(needs_previous=True)
def upgrade_and_rollback() -> None:
    """No lease is lost, even if a value is wrong."""
    with Release("upgrade") as release:
        release.create_certificates()
        release.install(SECRET, "--wait", chart=PREVIOUS_CHART)
        with Workload(release) as workload:
            release.upgrade("--wait")
            configuration = release.get("configmap/tenure")["data"]
            assert "log_level" in release.rejection("upgrade-check", "--set=extraConfig=log_levl = 'debug'")
            assert "No such file" in release.rejection("upgrade-check", "--set=security.existingSecret=typo")
            assert release.get("configmap/tenure")["data"] == configuration
            # No check finds that the first new pod fits on no node, so the rollback must pass without that pod.
            release.upgrade("--set=resources.requests.cpu=1000")
            within(60, lambda: release.get("pod/tenure-3")["status"]["phase"] == "Pending", "pod 3 is stuck")
            for revision in ("2", "1"):
                release.helm("rollback", "tenure", revision, "--wait")
            workload.assert_undisturbed()


@scene(needs_previous=True)
def upgrade_while_stopped() -> None:
    """The chart rejects a rolling upgrade from an old image, and its advice keeps the leases."""
    with Release("stopped") as release:
        release.create_certificates()
        release.install(SECRET, f"--set=image.tag={TOO_OLD_TAG}", "--wait", chart=PREVIOUS_CHART)
        token = release.tenure("acquire", "lock", "--holder=first", "--duration=1h").split()[0]
        assert "replicas=0" in fails(lambda: release.upgrade("--set=image.tag=next"))
        release.upgrade("--set=image.tag=next,replicas=0", "--wait")
        within(120, lambda: not release.get("statefulset/tenure")["status"]["replicas"], "all replicas stop")
        release.upgrade("--set=replicas=3", "--wait")
        release.tenure("renew", "lock", f"--token={token}", "--timeout=60s")


@scene()
def repairs() -> None:
    """An upgrade repairs a failed installation, and switches TLS off and on in one step."""
    with Release("repairs") as release:
        release.create_certificates()
        release.install("--set=security.existingSecret=typo")
        within(60, lambda: release.get("statefulset/tenure")["status"]["replicas"] == 3, "the pods exist")
        release.upgrade(SECRET, "--wait")
        for insecure in ("true", "false"):
            release.upgrade(f"--set=security.insecure={insecure}", "--no-hooks", "--wait")
        within(60, lambda: release.tenure("cluster", "health"), "the cluster is healthy with TLS")


@scene()
def rendered_manifests() -> None:
    """The check passes before the first sync, and can be applied again with other values."""
    with Release("rendered") as release:
        for policy in ("Never", "IfNotPresent"):
            values = f"--set=image.repository={REPOSITORY},image.pullPolicy={policy}"
            job = release.helm("template", "tenure", CHART, SECRET, values, "-s", "templates/upgrade-check.yaml")
            release.kubectl("apply", "-f", "-", stdin=job)
        release.kubectl("wait", "--for=condition=Complete", "jobs", "--all", "--timeout=100s")


@scene()
def no_second_cluster() -> None:
    """The only founder loses its volume after the cluster has grown, and then cannot reach the other pods."""
    with Release("split", None) as release:
        release.install("--set=security.insecure=true,founders=1,replicas=1", "--wait")
        release.upgrade("--set=replicas=3", "--wait", "--wait-for-jobs")
        release.tenure("acquire", "lock", "--holder=first", "--duration=1h")
        with silenced(release.node_of(2), release.node_of(3)):
            release.kubectl("delete", "pvc/data-tenure-1", "pod/tenure-1")
            within(120, lambda: "waiting for every" in release.kubectl("logs", "tenure-1"), "pod 1 waits")
        time.sleep(10)
        fails(lambda: release.tenure("acquire", "lock", "--holder=second", replicas=[1]))
        assert release.ask("get", "lock", replicas=[2, 3])["status"]["holder"] == "first"


@scene()
def rollback_without_quorum() -> None:
    """A rollback must not forget a quorum of the pods, even if the remaining one still has its data."""
    with Release("forget", None) as release:
        release.install("--set=security.insecure=true,founders=1,replicas=1", "--wait")
        release.upgrade("--set=replicas=3", "--wait", "--wait-for-jobs")
        release.kubectl("scale", "statefulset/tenure", "--replicas=1")
        release.kubectl("wait", "--for=condition=Ready=false", "pod/tenure-1", "--timeout=90s")
        fails(lambda: release.helm("rollback", "tenure", "1"))
        assert "a second cluster" in release.kubectl("logs", "job/tenure-upgrade-check")


def assert_no_bootstrap(release: Release) -> None:
    def decision() -> list[str]:
        log = release.kubectl("logs", "tenure-1")
        return re.findall("waiting for every|(?:bootstrapping|founding) the cluster", log)

    within(120, lambda: release.get("statefulset/tenure")["status"]["replicas"] == 1, "only pod 1 remains")
    within(120, decision, "pod 1 runs")
    # Only a new pod is certain to have the new configuration.
    release.kubectl("delete", "pvc/data-tenure-1", "pod/tenure-1")
    assert set(within(120, decision, "pod 1 starts")) == {"waiting for every"}, "pod 1 bootstrapped a second cluster"


@scene()
def shrink_while_down() -> None:
    """An empty pod bootstraps after a failed installation, but not while removed pods have a cluster's data."""
    with Release("shrink", None) as release:
        # A new volume of pod 1 may be on the node of another pod's volume.
        release.install("--set=security.insecure=true,antiAffinity.required=false,resources.requests.cpu=1000")
        within(60, lambda: release.get("statefulset/tenure")["status"]["replicas"] == 3, "the pods exist")
        release.upgrade("--set=founders=1,replicas=1,resources.requests.cpu=250m", "--wait")
        release.upgrade("--set=replicas=3", "--no-hooks", "--wait", "--wait-for-jobs")
        release.tenure("acquire", "lock", "--holder=first", "--duration=1h")

        release.kubectl("scale", "statefulset/tenure", "--replicas=0")
        release.kubectl("delete", "pvc/data-tenure-1")
        within(120, lambda: not release.get("statefulset/tenure")["status"]["replicas"], "all replicas stop")
        release.upgrade("--set=replicas=1")
        assert_no_bootstrap(release)
        fails(lambda: release.helm("rollback", "tenure", "2"))
        assert "a second cluster" in release.kubectl("logs", "job/tenure-rollback-check")
        # Helm leaves a rejected rollback pending. The manual says to return to the deployed revision.
        release.helm("rollback", "tenure", "4", "--no-hooks")

        release.upgrade("--set=replicas=3", "--no-hooks")
        within(120, lambda: release.get("statefulset/tenure")["status"].get("readyReplicas"), "the cluster serves")
        assert release.ask("get", "lock", replicas=[2, 3])["status"]["holder"] == "first"
        # The kubelet cannot report that pod 3 stops, so it still counts as ready after it was removed.
        release.kubectl("wait", "--for=condition=Ready", "pod/tenure-3", "--timeout=60s")
        with silenced(release.node_of(3)):
            release.upgrade("--set=replicas=0")
            time.sleep(10)
            assert "data-tenure-2 data-tenure-3" in release.upgrade("--set=replicas=1", "--no-hooks")
        assert_no_bootstrap(release)

        release.kubectl("delete", "pvc/data-tenure-2", "pvc/data-tenure-3")
        release.upgrade("--wait")
