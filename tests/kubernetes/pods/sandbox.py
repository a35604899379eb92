"""Creates, enters and removes the namespaces and cgroups that contain the lab. This runs as the machine's root.

The lab's root is an unprivileged user of the machine, so the kernel refuses to let it change machine-wide settings.
The lab has its own network, mounts and process ids, and sees only its own cgroups, which are below the caller's.
"""

# ruff: noqa: PLW1509 - preexec_fn is safe, because this program has no threads.

import os
import shutil
import signal
import subprocess
from contextlib import suppress
from pathlib import Path

from machine import ADDRESS, HOME, attempt, run
from waiting import until

from pods.layout import BIN, LOGS, PROJECT, PROJECT_COPY

STATE = PROJECT / os.environ.get("CARGO_TARGET_DIR", "target") / "chart"
PID_FILE, CGROUPS_FILE = STATE / "pid", STATE / "cgroups"
# The range is wide enough for the arbitrary user ids that OpenShift gives to pods.
FIRST_ID, ID_COUNT = 2_000_000_000, 1_100_000_000
STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
UNPRIVILEGED = ("setpriv", f"--reuid={FIRST_ID}", f"--regid={FIRST_ID}", "--clear-groups")
NAMESPACES = ("--user", "--net", "--mount", "--pid", "--cgroup", "--uts", "--ipc")
UNSHARE = ("unshare", *NAMESPACES, "--fork", "--mount-proc", "--kill-child")
# This hides the machine's cgroups and sockets. The bind mount makes the home reachable below a private directory.
MOUNTS = f"""
umount --recursive /sys/fs/cgroup
mount -t tmpfs -o mode=1777 lab /run
mkdir {HOME}
mount --no-canonicalize --bind home {HOME}
mount -t overlay -o lowerdir={HOME}/etc:/etc lab /etc
cd /
exec "$@"
"""
ETC = {
    "hosts": "127.0.0.1 localhost\n",
    "nsswitch.conf": "hosts: files dns\n",
    "resolv.conf": f"nameserver {ADDRESS}\nsearch cluster.local\noptions ndots:5\n",
}
ENVIRONMENT = {
    "PATH": f"{BIN}:/usr/sbin:/usr/bin",
    "HOME": str(HOME),
    "TMPDIR": f"{HOME}/tmp",
    "KUBECONFIG": "/etc/kubernetes/super-admin.conf",
    "PYTHONPATH": f"{PROJECT_COPY}/tests/kubernetes:{PROJECT_COPY}/sdk-tests",
    # Go programs trade memory for CPU time.
    "GOGC": "400",
}


def outside(path: Path) -> Path:
    """Returns the machine's path for a file in the lab's home."""
    return STATE / "home" / path.relative_to(HOME)


def obstacle() -> tuple[str, str] | None:
    """Returns the arguments for .ci/skip if this machine cannot run the lab."""
    if os.getuid() != 0:
        return "chart", "it needs root"
    if not Path("/sys/fs/cgroup/memory/tasks").exists():
        return "chart-cgroup-v1", "it needs the cgroup v1 controllers in /sys/fs/cgroup"
    for group in _own_cgroups():
        if not os.access(group, os.W_OK):
            return "chart", f"it needs to create cgroups in {group}"
    if (done := attempt("unshare", "--mount", *UNPRIVILEGED, *UNSHARE, "true")).returncode != 0:
        return "chart", f"it needs mount namespaces and unprivileged user namespaces: {done.stderr}"
    return None


def first_process() -> int | None:
    """Returns the id of the lab's first process. Its start time guards against a reused id."""
    with suppress(FileNotFoundError, ProcessLookupError):
        pid, started = map(int, PID_FILE.read_text().split())
        if _start_time(pid) == started:
            return pid
    return None


def create_home() -> None:
    for folder in (HOME, LOGS, HOME / "tmp", HOME / "kubernetes"):
        outside(folder).mkdir(parents=True)
        os.chown(outside(folder), FIRST_ID, FIRST_ID)
    # The home will have the cluster's keys, and other users of the machine do not need them.
    STATE.chmod(0o700)
    etc = outside(HOME / "etc")
    etc.mkdir()
    (etc / "kubernetes").symlink_to(HOME / "kubernetes")
    for name, text in ETC.items():
        (etc / name).write_text(text)


def start(outlives_caller: bool) -> None:
    _create_cgroups()
    command = ["unshare", "--mount", "--propagation=private", "sh", "-ec", MOUNTS, "sh", *UNPRIVILEGED]
    command += [f"--pdeathsig={'clear' if outlives_caller else 'KILL'}", *UNSHARE, f"{BIN}/pause"]
    log = outside(LOGS / "sandbox.log")
    with log.open("wb") as output:
        parent = subprocess.Popen(
            command,
            cwd=STATE,
            env={"PATH": "/usr/sbin:/usr/bin"},
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
            preexec_fn=_join_cgroups,
        )

    def child() -> str:
        assert parent.poll() is None, f"cannot create the lab's namespaces:\n{log.read_text()}"
        return attempt("pgrep", "--exact", f"--parent={parent.pid}", "pause").stdout

    try:
        pid = int(until(child, "the lab's first process runs"))
        PID_FILE.write_text(f"{pid} {_start_time(pid)}")
    except BaseException:
        parent.kill()
        raise
    for name in ("uid_map", "gid_map"):
        Path(f"/proc/{pid}/{name}").write_text(f"0 {FIRST_ID} {ID_COUNT}")


def execute(*command: str, detached: bool = False) -> int:
    """Runs a command in the lab and returns its exit code. The terminal's signals do not reach a detached one."""
    enter = ["nsenter", f"--target={first_process()}", *NAMESPACES, "env", "-i", f"--chdir={PROJECT_COPY}"]
    enter += [f"{name}={value}" for name, value in ENVIRONMENT.items()]
    parent = subprocess.Popen([*enter, *command], preexec_fn=_join_cgroups, start_new_session=detached)
    try:
        return parent.wait()
    except SystemExit:
        # nsenter does not forward signals.
        for pid in attempt("pgrep", f"--parent={parent.pid}").stdout.split():
            with suppress(ProcessLookupError):
                os.kill(int(pid), signal.SIGTERM)
        raise


def remove() -> None:
    """Removes everything but the logs. All processes, mounts and addresses end with the first process."""
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, STOP_SIGNALS)
    if pid := first_process():
        os.kill(pid, signal.SIGKILL)
    until(_remove_cgroups, f"the cgroups in {CGROUPS_FILE} are empty")
    if outside(LOGS).exists():
        shutil.rmtree(STATE / "logs", ignore_errors=True)
        outside(LOGS).rename(STATE / "logs")
        print(f"The lab is down. Its logs are in {STATE / 'logs'}.")
    run("rm", "-rf", "--one-file-system", outside(HOME), PID_FILE, CGROUPS_FILE)
    signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _start_time(pid: int) -> int | None:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return None if fields[0] == "Z" else int(fields[19])


def _own_cgroups() -> list[Path]:
    lines = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    return [Path(f"/sys/fs/cgroup/{kind.removeprefix('name=')}{path}") for _, kind, path in lines if kind]


def _lab_cgroups() -> list[Path]:
    return [Path(line) for line in CGROUPS_FILE.read_text().splitlines()] if CGROUPS_FILE.exists() else []


def _create_cgroups() -> None:
    CGROUPS_FILE.write_text("".join(f"{parent}/tenure-chart-{os.getpid()}\n" for parent in _own_cgroups()))
    for group in _lab_cgroups():
        group.mkdir()
        if (group / "cpuset.cpus").exists():
            for name in ("cpuset.cpus", "cpuset.mems"):
                (group / name).write_text((group.parent / name).read_text())
            (group / "cgroup.clone_children").write_text("1")
        if (group / "cpu.shares").exists():
            # Four nodes get as much CPU time as four processes.
            (group / "cpu.shares").write_text("4096")
        for path in (group, group / "cgroup.procs", group / "tasks"):
            os.chown(path, FIRST_ID, FIRST_ID)


def _join_cgroups() -> None:
    for group in _lab_cgroups():
        (group / "cgroup.procs").write_text(str(os.getpid()))


def _remove_cgroups() -> bool:
    for group in _lab_cgroups():
        for folder, _, _ in os.walk(group, topdown=False):
            with suppress(OSError):
                os.rmdir(folder)
    return not any(group.exists() for group in _lab_cgroups())
