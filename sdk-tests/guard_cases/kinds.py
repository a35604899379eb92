"""What a death does to each kind of request."""

from __future__ import annotations

import fcntl
import json
import signal
import time

from behaviour.checks import Failure, expect, expect_equal
from behaviour.rival import Worker
from election_matrix.apps import PATIENCE, App
from election_matrix.guard import TENURE
from ending_cases.why import tenure
from waiting import until

from .trial import LONG, SHORT, Trial, first_token, wait_for_message

SHARDS = 4
STANDBYS = 7
# More than one `Abandon` call accepts.
MANY = 600
# The least seconds between each death on one lease and its handover.
PAUSES = (0, 0.25, 0.5, 1, 2)
WORK = 'while ((SECONDS < 120)); do echo "working ${EPOCHREALTIME/[.,]/} $TENURE_TOKEN"; sleep 0.02; done'
AS_INIT = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc"]


def _hand_over(trial: Trial, holder: App, **request: object) -> int:
    """Kills a holder, waits until a waiter with these fields has taken over, and returns the holder's token."""
    token, heir = first_token(holder), trial.add_heir(**request)
    holder.kill()
    trial.wait_for_end(token)
    heir.expect_granted()
    return token


def lock(trial: Trial) -> None:
    trial.start_guard()
    trial.expect_cause(_hand_over(trial, trial.start("holder", "lock")), "DIED")
    trial.expect_no_overlap()


def permit(trial: Trial) -> None:
    trial.start_guard()
    trial.subleases = 1
    trial.expect_cause(_hand_over(trial, trial.start_python("holder", "permit"), share={"limit": 1}), "DIED")
    trial.expect_no_overlap()


def waiter(trial: Trial) -> None:
    guard, token = trial.start_guard(), trial.add_heir().expect_granted()
    standby = trial.start("standby")
    trial.wait_for_queue("standby")
    standby.kill()
    # A waiter without a connection would also leave the queue without a guard, but later.
    guard.wait_for_message(f"ended default/{trial.name} of standby")
    expect_equal(trial.queue(), [], "the queue")
    expect_equal((int(trial.lease()["token"]), trial.holds()), (token, []), "the token and the history")


def heartbeat(trial: Trial) -> None:
    trial.start_guard()
    node, token = trial.start_heartbeat()
    node.kill()
    trial.expect_cause(token, "DIED")
    nodes = json.loads(tenure(trial.site.env["TENURE_ENDPOINTS"], "nodes", "-o", "json"))["nodes"]
    # This is the name of `Gone` in scripts.
    expect_equal([it["state"] for it in nodes if it["name"] == trial.name], ["Unknown"], "the state of the node")


def run(trial: Trial) -> None:
    trial.start_guard()
    env = {"DUE": str(int(time.time()))}
    first = trial.start_python("first", "run", env=env)
    token = first_token(first)
    second = trial.start_python("second", "run", env=env)
    until(trial.queue, "the second runner waits", PATIENCE)
    first.kill()
    trial.expect_cause(token, "DIED")
    retry = first_token(second)
    expect_equal(trial.lease()["results"]["failures"], 1, "the number of failures")
    second.kill()
    attempts = [trial.wait_for_end(it) for it in (token, retry)]
    expect_equal([(it["attempt"], it["result"]["failed"]) for it in attempts], [(1, True), (2, True)], "the attempts")
    trial.expect_no_overlap()


def shards(trial: Trial) -> None:
    trial.start_guard()
    trial.subleases = SHARDS
    worker = trial.start_python("worker", "shards", env={"COUNT": str(SHARDS)})
    until(lambda: len(worker.terms()) == SHARDS, "the worker has all shards", PATIENCE)
    # This worker ignores requests to yield, so no shard moves before its death.
    successor = Worker(trial.replica, trial.name, "successor", SHARDS)
    worker.kill()
    for term in worker.terms():
        trial.expect_cause(term.token, "DIED")
    until(lambda: len(successor.shards) == SHARDS, "all shards have moved", PATIENCE)
    successor.leave()


def many(trial: Trial) -> None:
    def states() -> list[str]:
        leases = trial.replica.get("namespaces/default/leases?pageSize=1000")["leases"]
        return [it["state"] for it in leases if it["name"].startswith(f"{trial.name}-")]

    trial.start_guard()
    holder = trial.start_python("holder", "many", env={"COUNT": str(MANY)})
    until(lambda: f"holds {MANY} leases" in holder.errors.read_text(), "the process holds its leases", LONG / 2)
    holder.kill()
    until(lambda: states() == ["EXPIRED"] * MANY, "all leases have ended", PATIENCE, pause=0.5)
    causes = {trial.get(f"-{number}/history")["holds"][0]["ending"]["cause"] for number in range(MANY)}
    expect_equal(causes, {"DIED"}, "the causes")


def forbidden(trial: Trial) -> None:
    guard = trial.start_guard()
    trial.expect_cause(_hand_over(trial, trial.start_python("holder", "forbidden")), "DIED")
    guard.wait_for_message(f"forbidden/{trial.name} of other will expire as usual")


def crash_loop(trial: Trial) -> None:
    """Checks only lower bounds, which a busy machine cannot break."""
    trial.start_guard()
    for number, pause in enumerate(PAUSES):
        holder = trial.start_python(f"holder-{number}", "lock")
        token, killed_at = first_token(holder), time.monotonic()
        holder.kill()
        trial.expect_cause(token, "DIED")
        waited = time.monotonic() - killed_at
        expect(waited >= pause, f"death {number + 1} was handled after {waited:.2f} s, instead of {pause} s")
    trial.expect_no_overlap()


def pre_fork(trial: Trial) -> None:
    """The worker's parent and sibling live on, and delay nothing."""
    trial.start_guard()
    server = trial.start_python("server", "pre-fork")
    wait_for_message(server, "forked")
    token, heir = first_token(server), trial.add_heir()
    server.send(signal.SIGUSR1)
    trial.expect_cause(token, "DIED")
    heir.expect_granted()
    trial.expect_no_overlap()


def mass_death(trial: Trial) -> None:
    """As a crash loop, the deaths of the standbys would delay the handover by 15 s."""
    guard = trial.start_guard()
    leader = trial.start_python("leader", "lock")
    token = first_token(leader)
    standbys = [trial.start_python(f"standby-{number}", "lock") for number in range(STANDBYS)]
    until(lambda: len(trial.queue()) == STANDBYS, "the standbys wait", PATIENCE)
    heir = trial.add_heir()
    for standby in standbys:
        standby.kill()
    guard.wait_for_message("a process died")
    killed_at = time.monotonic()
    leader.kill()
    heir.expect_granted()
    expect((waited := time.monotonic() - killed_at) < 10, f"the handover has taken {waited:.1f} s")
    trial.expect_cause(token, "DIED")


def exec_as_init(trial: Trial) -> None:
    """The work runs in a detached session, and holds a file lock for as long as any of its processes lives."""
    trial.start_guard()
    file = trial.folder / "work.lock"
    command = ["setsid", "--fork", "--wait", "flock", str(file), "bash", "-c", WORK]
    holder = trial.spawn("exec", [*AS_INIT, TENURE, "exec", trial.name, "--duration", f"{LONG}s", "--", *command])
    token = _hand_over(trial, holder)
    with file.open() as opened:
        try:
            fcntl.flock(opened, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            raise Failure("a child has survived the handover") from error
    trial.expect_cause(token, "DIED")
    trial.expect_no_overlap()


def exec_as_child(trial: Trial) -> None:
    trial.start_guard()
    holder = trial.spawn("exec", [TENURE, "exec", trial.name, "--duration", f"{SHORT}s", "--", "bash", "-c", WORK])
    token, heir = first_token(holder), trial.add_heir()
    wait_for_message(holder, "TENURE_GUARD is ignored")
    holder.send(signal.SIGKILL)
    trial.expect_cause(token, "EXPIRED")
    heir.expect_granted()
    trial.expect_no_overlap()
