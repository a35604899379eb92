"""Releases by real schedulers, which elect with leases of their own here. All have the same user and certificate."""

import re
import signal
import time

from calls import lease_path
from control_plane import FILES, has_led
from lab import Lab
from machine import Process, attempt, dropped, run
from waiting import until

NAMESPACE = "releases"
# The former leader runs in this group, so that its packets can be dropped.
GROUP = 61010
ATTEMPTS = 6


def _allow_schedulers(lab: Lab) -> None:
    if attempt("kubectl", "get", "namespace", NAMESPACE).returncode != 0:
        run("kubectl", "create", "namespace", NAMESPACE)
        run("kubectl", "-n", NAMESPACE, "create", "role", "elect", "--verb=get,create,update", "--resource=leases")
        run(
            "kubectl", "-n", NAMESPACE, "create", "rolebinding", "elect", "--role=elect", "--user=system:kube-scheduler"
        )


def _scheduler(lease: str, seconds: int, retry: str, group: int | None = None) -> Process:
    return Process(
        f"scheduler-{lease}",
        *("kube-scheduler", f"--kubeconfig={FILES}/scheduler.conf", "--secure-port=0", "-v=6"),
        *(f"--leader-elect-resource-namespace={NAMESPACE}", f"--leader-elect-resource-name={lease}"),
        *(f"--leader-elect-lease-duration={seconds}s", f"--leader-elect-renew-deadline={seconds - 1}s"),
        f"--leader-elect-retry-period={retry}",
        group=group,
    )


def _answers(process: Process, verb: str, begin: int = 0) -> list[str]:
    """Returns the status codes of a scheduler's requests for its lease, from this place in its log on."""
    return re.findall(rf'verb="{verb}" url="[^"]*/leases/[^"]*" status="(\d+)', process.log()[begin:])


def _late_release(lab: Lab, lease: str) -> bool:
    """Lets a leader release after another has taken over. Returns False if it has ended without a release."""
    former = _scheduler(lease, 8, "1s", GROUP)
    until(lambda: has_led(former), "the first scheduler leads")
    # The third asks so often that it would find a free lease before the second renews it.
    second, third = _scheduler(lease, 15, "2s"), _scheduler(lease, 15, "100ms")
    until(lambda: _answers(third, "GET"), "the third scheduler is a candidate")
    # The first must not hear of the second before it releases, so it is cut off until it is ending.
    with dropped(f"meta skgid {GROUP} tcp dport 6443"):
        with former.paused(), third.paused():
            until(lambda: has_led(second), "the second scheduler leads")
            token, begin = lab.token(NAMESPACE, lease), len(former.log())
            former.send(signal.SIGTERM)
        time.sleep(0.5)
    former.wait()
    has_released = "200" in _answers(former, "PUT", begin)

    asked = len(_answers(third, "GET"))
    until(lambda: has_led(third) or len(_answers(third, "GET")) > asked + 2, "the third scheduler has looked again")
    second.assert_running()
    assert not has_led(third), "two schedulers lead"
    lab.wait_for_renewals((NAMESPACE, lease))
    assert lab.token(NAMESPACE, lease) == token, "the late release has ended the hold of the second scheduler"
    assert not has_released or "Warning:" in former.log()[begin:], "the former leader has got no warning"
    third.end()
    second.end()
    return has_released


def late_release_makes_no_second_leader(lab: Lab) -> None:
    _allow_schedulers(lab)
    for number in range(1, lab.late_releases + 1):
        # On a busy machine, the release can time out, or conflict with a renewal.
        assert any(_late_release(lab, f"late-{number}-{n}") for n in range(ATTEMPTS)), "no scheduler has released late"
        print(f"        late release {number}: the second scheduler has kept its hold")


def true_release_frees_the_lease_at_once(lab: Lab) -> None:
    _allow_schedulers(lab)
    # The lease lasts longer than any wait of the test, so only a release can free it.
    first = _scheduler("true", 600, "200ms")
    until(lambda: has_led(first), "the first scheduler leads")
    second = _scheduler("true", 600, "200ms")
    until(lambda: _answers(second, "GET"), "the second scheduler is a candidate")
    began = time.monotonic()
    first.end(signal.SIGTERM)
    until(lambda: has_led(second), "the second scheduler leads")
    print(f"        the hand-over has taken {time.monotonic() - began:.1f} s")
    assert lab.tenure.holds(NAMESPACE, "true")[1]["endReason"] == "RELEASED"
    second.end()
    assert lab.plane.admin.send("DELETE", lease_path(NAMESPACE, "true")).status == 200
