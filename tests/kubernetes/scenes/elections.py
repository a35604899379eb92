"""The elections of schedulers and controller managers."""

from datetime import datetime

from control_plane import ELECTED
from lab import Lab


def killed_leaders_are_replaced(lab: Lab) -> None:
    since, tokens = lab.ready_since(), {program: lab.token("kube-system", program) for program in ELECTED}
    for program in ELECTED:
        leader = lab.plane.leader(program)
        leader.end()
        lab.plane.candidates[program].remove(leader)
    lab.plane.follow_manifests()
    for program in ELECTED:
        lab.plane.leader(program)
        new, old = lab.tenure.holds("kube-system", program)[:2]
        assert (old["token"], old["endReason"]) == (tokens[program], "EXPIRED"), old
        assert new["token"] > old["token"] and new["holder"] != old["holder"], (new, old)
        pause = datetime.fromisoformat(new["acquireTime"]) - datetime.fromisoformat(old["endTime"])
        print(f"        another {program} leads {pause.total_seconds():.1f} s after the expiry")
    lab.wait_for_renewals()
    assert lab.ready_since() == since
