"""The check of `tenure elect` tolerates failures as it is told, and leaves no process (docs/address.md)."""

import os
import shutil
import signal
import subprocess

import psutil
import pytest
from cluster import ONE, Cluster
from lab import AS_POSTGRES, FILES, attempt, log_of, run, start
from waiting import until

# Each check starts `sleep SECONDS`, whose number tells the processes of one test from those of another.
HANGING = {
    "in its group": "sleep {0} & sleep {0}",
    "below su": "su postgres -c 'sleep {0}'",
    "in a session": "setsid -w sleep {0}",
    "as an orphan": "setsid -f env -i sleep {0}; sleep {0}",
    "deaf to signals": "trap '' INT TERM; setsid -w sleep {0}",
}


@pytest.fixture(scope="module", autouse=True)
def replica():
    with Cluster(ONE) as cluster:
        os.environ.update(cluster.env)
        yield


def sleepers(seconds):
    return [it for it in psutil.process_iter(["cmdline"]) if it.info["cmdline"] == ["sleep", str(seconds)]]


def elect(name, *flags, user=()):
    return start(name, *user, "tenure", "elect", name, *flags, start_new_session=True)


@pytest.mark.parametrize("end", ["timeout", "TERM", "KILL", "KILL to the group"])
def test_a_check_that_hangs_leaves_no_process(end):
    flags = ["--check-timeout", "2s" if end == "timeout" else "1h", "--check-interval", "1h"]
    names = {seconds: f"hang-{end.lower().replace(' ', '-')}-{seconds}" for seconds in range(900, 900 + len(HANGING))}
    checks = [check.format(seconds) for seconds, check in zip(names, HANGING.values(), strict=True)]
    processes = [elect(name, "--check", check, *flags) for name, check in zip(names.values(), checks, strict=True)]
    if end == "timeout":
        until(lambda: all("did not finish within 2s" in log_of(it) for it in names.values()), "the checks have failed")
    else:
        until(lambda: all(map(sleepers, names)), "the checks hang")
        for process in processes:
            (os.killpg if "group" in end else os.kill)(process.pid, getattr(signal, f"SIG{end.split()[0]}"))
    until(lambda: not any(map(sleepers, names)), "their processes are gone", 30)
    for process in processes:
        if end == "timeout":
            until(lambda it=process: not psutil.Process(it.pid).children(), "its children are reaped")
            process.terminate()
        assert process.wait(60) == (-signal.SIGKILL if "KILL" in end else 0)
    until(lambda: not any("__check" in (it.info["cmdline"] or []) for it in psutil.process_iter(["cmdline"])))


def test_what_a_successful_check_leaves_is_ended_and_gets_int_first():
    (FILES / "left.py").write_text(
        "import os, signal, time\n"
        "signal.signal(signal.SIGINT, lambda *_: os.mkdir('interrupted'))\n"
        "if os.fork() == 0:\n    os.setsid()\n    time.sleep(910)\n"
    )
    process = elect("left", "--check", "python left.py", "--check-interval", "1h", "--check-timeout", "1h")
    until(lambda: "ELECTED" in log_of("left") and not psutil.Process(process.pid).children(), "it leads, alone")
    assert (FILES / "interrupted").exists()
    process.terminate()


def test_processes_that_cannot_be_ended_do_not_pile_up():
    # As sudo does, this program takes another user's identity for good.
    program = shutil.copy(shutil.which("setpriv"), "/run/become")
    os.chmod(program, 0o4755)
    check = f"{program} --reuid 0 sleep 920"
    flags = ["--check", check, "--check-timeout", "1s", "--check-interval", "10ms"]
    process = elect("stuck", *flags, "--check-failures", "2", user=AS_POSTGRES)
    until(lambda: len(sleepers(920)) == 4, "four runs hang")
    process.terminate()
    assert process.wait(60) == 0 and "the check left processes" in log_of("stuck")
    assert len(sleepers(920)) == 4
    for sleeper in sleepers(920):
        sleeper.kill()


class Answers:
    """A check that waits for its exit code, so that a test decides on each run."""

    def __init__(self, name, *flags):
        self.name, self.pipe = name, FILES / f"{name}.pipe"
        os.mkfifo(self.pipe)
        check = ["--check", f"exit $(cat {self.pipe})", "--check-timeout", "1h", "--check-interval", "10ms"]
        self.process = elect(name, *check, *flags)

    def give(self, *codes):
        """Answers some runs, and returns when the run after them has begun."""
        for code in codes:
            reader = until(self._reader, "a check runs")
            self.pipe.write_text(str(code))
            until(lambda old=reader: self._reader() not in (None, old), "the next check runs")

    def _reader(self):
        readers = psutil.process_iter(["cmdline"])
        return next((it.pid for it in readers if it.info["cmdline"] == ["cat", str(self.pipe)]), None)

    def wait_until(self, word, count=1):
        until(lambda: log_of(self.name).count(word) == count, f"it has said {word}")


@pytest.mark.parametrize(("flags", "tolerated"), [([], 0), (["--check-failures", "3"], 2)])
def test_a_leader_steps_down_at_the_number_of_failures_in_a_row(flags, tolerated):
    answers = Answers(f"tolerant-{tolerated}", *flags)
    answers.give(1)
    assert "ELECTED" not in log_of(answers.name)
    answers.give(0)
    answers.wait_until("ELECTED")
    answers.give(*[1] * tolerated, 0, *[1] * tolerated)
    assert "LOST" not in log_of(answers.name)
    assert log_of(answers.name).count("as --check-failures allows") == (2 if tolerated else 0)
    answers.give(1)
    answers.wait_until("LOST")
    answers.give(0)
    answers.wait_until("ELECTED", 2)
    answers.process.terminate()


def test_a_candidate_leaves_the_queue_at_its_first_failure():
    def waiters():
        return '"waiters"' in run("tenure", "get", "queue", "-o", "json").replace('"waiters": 0', "")

    run("tenure", "acquire", "queue", "--holder", "other", "--duration", "1h")
    answers = Answers("queue", "--check-failures", "9")
    answers.give(0)
    until(waiters, "it waits")
    answers.give(1)
    until(lambda: not waiters(), "it has left the queue")
    answers.process.terminate()


@pytest.mark.parametrize(
    ("flags", "error"),
    [
        ("--check true --check-failures 0", "use a number of at least 1"),
        ("--check true --check-interval 0s", "longer than 0"),
        ("--check true --check-timeout 0s", "longer than 0"),
        ("--check-failures 3", "--check <COMMAND>"),
        ("--listen-strict", "remove it"),
    ],
)
def test_a_wrong_flag_fails_at_the_start(flags, error):
    done = attempt("tenure", "elect", "mistake", *flags.split())
    assert done.returncode == 2 and error in done.stderr, done.stderr


def test_the_root_of_a_standby_is_unavailable():
    def status(port, path="/"):
        curl = ["curl", "-sm", "5", "-X", "OPTIONS", "-o", "/dev/null", "-w", "%{http_code}", f"127.0.0.1:{port}{path}"]
        return subprocess.run(curl, capture_output=True, text=True, check=False).stdout

    leader = elect("root", "--listen", "127.0.0.1:4051")
    until(lambda: status(4051) == "200", "it leads")
    standby = elect("root", "--listen", "127.0.0.1:4052")
    until(lambda: status(4052) == "503", "the standby answers")
    assert status(4052, "/livez") == "200"
    for process in (leader, standby):
        process.terminate()
