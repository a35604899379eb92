"""Everyday operations, with the manual's commands as written."""

from guide import Guide

from pods.commands import CommandFailed, fails, within
from pods.release import Release, manual
from pods.scenes import scene
from pods.workload import Workload

PAGE = "docs/operations/helm.md"
ADMIN = "tenure-user-admin"


def await_voters(release: Release, count: int) -> None:
    def roles() -> list[str]:
        return [member["role"] for member in release.ask("cluster", "health")["members"]]

    within(180, lambda: roles() == ["VOTER"] * count, f"the cluster has {count} healthy voters")
    release.wait_for_rollout()


def cluster_id(release: Release) -> str:
    return str(within(60, lambda: release.ask("cluster", "status", replicas=[1])["clusterId"], "pod 1 responds"))


def assert_usual_names(release: Release, certificate: str) -> None:
    names = ("localhost", "tenure", "tenure.tenure", "tenure.tenure.svc.cluster.local", "tenure-members.tenure.svc")
    for name in names:
        assert "does match" in release.run("openssl", "x509", "-noout", "-checkhost", name, stdin=certificate), name


def resize(release: Release, guide: Guide) -> None:
    # The lab has three nodes for replicas.
    release.upgrade("--set=antiAffinity.required=false,backup.to=/var/lib/tenure/backups", "--wait")
    # Kubernetes stores this size as 10Gi, which is no change.
    release.upgrade("--set=storage.size=10240Mi")
    for voters in (5, 3):
        release.follow(guide, "Resize", 1)
        await_voters(release, voters)
    release.upgrade("--set=replicas=4")
    await_voters(release, 4)
    assert "storage.size=10Gi" in fails(lambda: release.upgrade("--set=replicas=3,storage.size=20Gi"))
    assert "removed-" in release.kubectl("exec", "tenure-4", "--", "ls", "/var/lib/tenure")
    release.helm("rollback", "tenure")
    await_voters(release, 3)


def revoke_user(release: Release, guide: Guide) -> None:
    release.upgrade("--set=security.users={alice}", "--wait")
    release.user_secret = "tenure-user-alice"
    assert "built-in policy" in fails(lambda: release.tenure("cluster", "backup", "copy"))
    release.follow(guide, "Revoke a certificate")

    def is_rejected_by(pod: int) -> bool:
        try:
            release.tenure("whoami", "--timeout=2s", replicas=[pod])
        except CommandFailed as failure:
            return "Revoked" in failure.output
        return False

    within(180, lambda: all(map(is_rejected_by, (1, 2, 3))), "all replicas reject the certificate")
    release.user_secret = ADMIN


def replace_cluster(release: Release, guide: Guide, heading: str) -> None:
    old = cluster_id(release)
    release.shell(f"CLUSTER_ID={old}\n{guide.take(heading)}")
    await_voters(release, 3)
    assert cluster_id(release) != old


@scene()
def everyday_operations() -> None:
    """No lease is lost in a resize or with a volume, and certificates and data survive an uninstallation."""
    guide = manual(PAGE)
    with Release("tenure", ADMIN, create=False) as release:
        assert "Released the lease" in release.follow(guide, "Install")
        assert "name: tenure-upgrade-check\n" in release.helm("get", "hooks", "tenure")
        certificate = release.secret("tenure-tls-members")["member-1.pem"]
        assert_usual_names(release, certificate)
        original = cluster_id(release)
        with Workload(release) as workload:
            resize(release, guide)
            backups = [release.kubectl("exec", f"tenure-{pod}", "--", "ls", "-R") for pod in (1, 2, 3)]
            assert ".backup" in "".join(backups)
            release.follow(guide, "Replace a lost volume")
            await_voters(release, 3)
            revoke_user(release, guide)
            workload.assert_undisturbed()
        release.upgrade("--set=replicas=0")
        release.helm("uninstall", "tenure", "--wait")
        release.follow(manual(PAGE), "Install", 1)
        assert cluster_id(release) == original
        assert release.secret("tenure-tls-members")["member-1.pem"] == certificate


@scene()
def disasters() -> None:
    """A restore needs the cluster's ID, a recovery needs a lost quorum, and both need a quarantine."""
    guide = manual(PAGE)
    with Release("tenure", create=False) as release:
        release.follow(guide, "Use your own certificates")
        assert_usual_names(release, release.secret("tenure-members")["member-1.pem"])
        release.tenure("acquire", "before", "--holder=a", "--duration=1h")
        release.follow(guide, "Back up and restore")
        release.tenure("acquire", "after", "--holder=a", "--duration=1h")
        release.kubectl("create", "secret", "generic", "copy", "--from-file=prod.backup")
        mistakes = {
            "restore.secret=copy,restore.from=prod.backup": "set restore.quarantine",
            "restore.secret=copy,restore.from=prod.backup,restore.quarantine=0": "set restore.overwrite=",
            f"restore.from=/missing,restore.overwrite={cluster_id(release)}": "an intact backup",
            f"recover.cluster={cluster_id(release)},recover.survivors={{1}}": "needs no recovery",
        }
        for values, reason in mistakes.items():
            assert reason in release.rejection("restart-check", f"--set={values}")
        assert "keep a quorum" in fails(lambda: release.upgrade("--set=restore.from=/any,founders=1,replicas=1"))
        release.tenure("get", "after")

        replace_cluster(release, guide, "Restore a backup")
        release.tenure("get", "before")
        fails(lambda: release.tenure("get", "after"))
        assert "quarantined" in fails(lambda: release.tenure("acquire", "after", "--holder=b"))

        release.tenure("revoke", "later", "--holder-is-dead")
        release.tenure("acquire", "later", "--holder=a", "--duration=1h")
        release.kubectl("delete", "pvc/data-tenure-2", "pvc/data-tenure-3", "pod/tenure-2", "pod/tenure-3")
        release.kubectl("wait", "--for=condition=Ready=false", "pod/tenure-1", "--timeout=60s")
        survivor = release.get("pod/tenure-1")["metadata"]["uid"]
        recover = f"--set=restore.from=,recover.cluster={cluster_id(release)},recover.survivors={{1}}"
        assert "up to 3600s" in release.rejection("upgrade-check", recover)
        assert "is invalid" in release.rejection("upgrade-check", f"{recover},recover.quarantine=99d")
        assert release.get("pod/tenure-1")["metadata"]["uid"] == survivor
        replace_cluster(release, guide, "Recover from a lost quorum")
        release.tenure("get", "later")


@scene()
def enable_tls() -> None:
    """Plaintext clients survive the first step, and TLS clients the second."""
    guide = manual(PAGE)
    with Release("tenure", None) as release:
        release.install("--set=security.insecure=true", "--wait")
        for secret, name in ((None, "plain"), (ADMIN, "tls")):
            release.user_secret = secret
            with Workload(release, count=1, name=name) as workload:
                release.follow(guide, "Enable TLS", 1)
                workload.assert_undisturbed()
        release.user_secret = None
        assert "requires TLS" in fails(lambda: release.tenure("list"))
