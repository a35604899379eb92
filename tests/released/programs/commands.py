"""Runs commands against real replicas, and lists their exit codes, the fields of their documents and their columns."""

import contextlib
import json
import os
import re
import shlex
import signal
import socket
import subprocess
import threading
from collections.abc import Iterator
from typing import IO, Any

import yaml
from cluster import CALM, Cluster
from secure import SecureCluster
from waiting import until

from common import BIN_DIR, NEVER, closed
from shapes import fields

MANIFESTS = """\
apiVersion: tenure.dev/v1
kind: Lease
metadata: {name: declared, namespace: default, labels: {app: web}, annotations: {owner: alice}}
spec: {retention: forever, holder: alice, duration: 10m, holderData: hello}
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata: {name: foreign, uid: x}
spec: {holderIdentity: bob, leaseDurationSeconds: 600, renewTime: "2023-12-02T10:00:00Z", leaseTransitions: 1}
"""
POLICY = """\
role = [{ name = "reader", allow = [{ namespaces = ["default"], verbs = ["get"] }] }]
grant = [{ role = "reader", to = ["user:alice"] }]
"""
CONTEXTS = """\
current = "job"
[contexts.job]
endpoints = ["127.0.0.1:1"]
namespace = "web"
ca = "/ca.pem"
cert = "/alice.pem"
key = "/alice.key"
token_file = "/token"
"""


class Shell:
    """Runs commands in the folder of a cluster, and collects the facts. `$NAME` stands for a value of `variables`."""

    def __init__(self, cluster: Cluster, **env: str) -> None:
        self.facts: list[str] = []
        self.variables: dict[str, object] = {}
        self._dir = cluster.dir
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("TENURE_")}
        path = f"{BIN_DIR}{os.pathsep}{os.environ['PATH']}"
        self._env = {**inherited, **cluster.env, "PATH": path, "XDG_CONFIG_HOME": str(cluster.dir), **env}

    @contextlib.contextmanager
    def running(self, line: str, stop: signal.Signals | None = signal.SIGTERM) -> Iterator[subprocess.Popen[str]]:
        """Runs a command during a `with` block, at the end of which it gets a signal."""
        words = shlex.split(re.sub(r"\$([A-Z]+)\b", lambda name: str(self.variables[name[1]]), line))
        pipe = subprocess.PIPE
        with subprocess.Popen(
            words, cwd=self._dir, env=self._env, stdin=pipe, stdout=pipe, stderr=pipe, text=True
        ) as process:
            watchdog = threading.Timer(NEVER, process.kill)
            watchdog.start()
            try:
                yield process
                if stop:
                    process.send_signal(stop)
                if process.wait() >= 0:
                    self.facts.append(f"{line}: exits with {process.returncode}")
            finally:
                watchdog.cancel()
                process.kill()

    def run(self, line: str, typed: str = "") -> str:
        """Runs a command to its end, and returns what it has printed."""
        with self.running(line, None) as process:
            printed, _ = process.communicate(typed)
        self._note(line, printed)
        return printed

    def show(self, line: str) -> None:
        """Runs a command that changes nothing, with each format."""
        for option in ("", " -o wide", " -o json"):
            self.run(line + option)

    def follow(self, line: str, count: int) -> None:
        """Runs a command until it has printed so many lines."""
        with self.running(line) as process:
            self._note(line, "".join(pipe_of(process.stdout).readline() for _ in range(count)))

    def _note(self, line: str, printed: str) -> None:
        if line.endswith("-o json"):
            rest = printed.strip()
            while rest.startswith("{"):
                document, end = json.JSONDecoder().raw_decode(rest)
                self.facts += fields(line, document)
                rest = rest[end:].strip()
        elif line.endswith("-o yaml"):
            for document in yaml.load_all(printed, yaml.BaseLoader):
                self.facts += fields(line, document)
        elif line.endswith("-o name") or " -- " in line:
            self.facts += (f"{line}: prints {re.sub(r'[0-9]{6,}', 'N', text)}" for text in printed.splitlines())
        elif printed.strip().isdigit():
            self.facts.append(f"{line}: prints a number")
        elif head := re.search(r"^[A-Z-]+( +[A-Z-]+)+$", printed, re.MULTILINE):
            self.facts += (f"{line}: column {at + 1} is {name}" for at, name in enumerate(head[0].split()))


def pipe_of(pipe: IO[str] | None) -> IO[str]:
    """Returns a pipe of a command, all of which `Shell` has opened."""
    assert pipe is not None
    return pipe


def facts() -> Iterator[str]:
    """Yields the facts of all scenarios."""
    # A shell ignores this signal in its background jobs, and the commands would inherit that.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    with Cluster(CALM) as cluster:
        shell = Shell(cluster)
        for scenario in (_leases, _exec, _recipes, _agents, _jobs_and_groups):
            scenario(shell)
        _without_a_cluster(shell, cluster)
        _operations(shell, cluster)
        yield from shell.facts
    yield from _with_certificates()


def _with_certificates() -> Iterator[str]:
    with (cluster := SecureCluster()):
        files = {"TENURE_CA": "ca.pem", "TENURE_CERT": "user-alice.pem", "TENURE_KEY": "user-alice.key"}
        shell = Shell(cluster, **{name: str(cluster.secrets / file) for name, file in files.items()})
        shell.run("tenure acquire job --holder alice")
        for line in ("whoami", "can get job", "history job", "whoami --token-file tenure-ca/token"):
            shell.show(f"tenure {line}")
        shell.run("tenure kubeconfig -o json")
        (cluster.dir / "policy.toml").write_text(POLICY)
        configuration = (cluster.dir / "1.toml").read_text()
        (cluster.dir / "4.toml").write_text(f'security.client.policy = "policy.toml"\n{configuration}')
        for verb in ("get", "put", "fly"):
            shell.run(f"tenured check-policy --config 4.toml --as user:alice {verb} default/job")
        yield from (f"with certificates, {fact}" for fact in shell.facts)


def _leases(shell: Shell) -> None:
    first = shell.run("tenure acquire job --holder bob --duration 10m --label app=web").strip()
    shell.variables["TOKEN"] = shell.variables["FIRST"] = first
    shell.run("tenure release job --token $TOKEN -o json")
    shell.show("tenure get job -n default")
    printed = shell.run("tenure acquire job --holder alice --duration 10m --data hello --request-id r-1 -o json")
    shell.variables["TOKEN"] = "".join(re.findall(r'"token": (\d+)', printed)[:1])
    shell.run("tenure renew job --token $TOKEN -o json")
    with shell.running("tenure acquire job --holder bob --wait 10m", signal.SIGINT) as waiter:
        until(lambda: waiter.poll() is not None or '"waiters": 0' not in shell.run("tenure get job -o json"))
        for line in ("get job", "list", "get -l app=web", "history job"):
            shell.show(f"tenure {line}")
    for line in ("get job -o yaml", "list -o yaml", "list -o name", "get lease job -o name"):
        shell.run(f"tenure {line}")
    shell.follow("tenure watch -w --after $FIRST -o json", 2)
    shell.follow("tenure watch --after $FIRST", 2)
    shell.follow("tenure list -w -o json", 1)
    for refused in ("acquire job --holder bob", "renew job --token 1", "release job --token 1", "delete job", "get no"):
        shell.run(f"tenure {refused}")
    for wrong in ("get Not/A/Name", "acquire job --duration soon", "list --unknown", "apply -f missing.yaml"):
        shell.run(f"tenure {wrong}")
    shell.run("tenure revoke job -o json")
    shell.run("tenure apply -f - -o json", MANIFESTS)
    shell.run("tenure delete job declared foreign --force -o json")


def _exec(shell: Shell) -> None:
    shell.run("tenure exec job --holder alice -- printenv TENURE_LEASE TENURE_HOLDER TENURE_TOKEN")
    for command in ("sh -c 'exit 7'", "sh -c 'kill -9 $$'", "/", "/missing", "tenure exec job --no-wait -- true"):
        shell.run(f"tenure exec job -- {command}")
    shell.run("tenure exec job -- tenure exec job --no-wait --conflict-exit-code 9 -- true")
    shell.run("tenure exec job --duration 3s -- sh -c 'tenure revoke job >/dev/null; sleep 100'")
    shell.run("tenure exec job --min-hold 1000h -- true")


def _recipes(shell: Shell) -> None:
    for option, lines in ((" -o json", 1), ("", 2)):
        shell.follow(f"tenure heartbeat node-1 --no-release --duration 10m --label app=web{option}", lines)
    shell.show("tenure nodes")
    shell.follow("tenure nodes -w -o json", 1)
    line = "tenure elect main --holder alice --data hello -o json"
    with shell.running(line) as candidate:
        shell.facts += fields(line, json.loads(next((it for it in pipe_of(candidate.stdout) if "ELECTED" in it), "{}")))
        shell.follow("tenure elect main --observe -o json", 1)
        shell.follow("tenure elect main --observe", 2)


def _jobs_and_groups(shell: Shell) -> None:
    def wait_for(process: subprocess.Popen[str], line: str, word: str) -> None:
        before = len(shell.facts)
        until(lambda: process.poll() is not None or word in shell.run(line))
        # What a command prints on the way to a state is a matter of chance.
        del shell.facts[before:]

    with shell.running("tenure cron nightly '0 0 29 2 *' --holder alice -- sh -c 'exit 42'") as runner:
        wait_for(runner, "tenure jobs", "nightly")
        shell.run("tenure jobs run nightly")
        wait_for(runner, "tenure get nightly -o json", "FREE")
        for line in ("jobs", "get nightly", "history nightly"):
            shell.show(f"tenure {line}")
        for action in ("pause", "resume", "cancel"):
            shell.run(f"tenure jobs {action} nightly -o json")
    with shell.running("tenure shards mail --count 1 --holder alice -- sleep 600") as worker:
        wait_for(worker, "tenure get mail:0", "alice")
        for line in ("groups", "get mail", "get mail:0"):
            shell.show(f"tenure {line}")
    shell.run("tenure jobs pause missing")
    shell.run("tenure fence postgresql import --table orders")


def _agents(shell: Shell) -> None:
    with shell.running("tenure mcp", None) as server:

        def ask(method: str, **params: object) -> dict[str, Any]:
            request = {"jsonrpc": "2.0", "id": 1, "method": method, "params": params}
            print(json.dumps(request), file=server.stdin, flush=True)
            return dict(json.loads(pipe_of(server.stdout).readline() or "{}").get("result", {}))

        ask("initialize", protocolVersion="2025-06-18", capabilities={}, clientInfo={"name": "alice", "version": "1"})
        print('{"jsonrpc": "2.0", "method": "notifications/initialized"}', file=server.stdin, flush=True)
        for tool in ask("tools/list").get("tools", []):
            name, schema = f"tenure mcp, {tool['name']}", tool["inputSchema"]
            shell.facts += (f"{name}: takes {key}, {value['type']}" for key, value in schema["properties"].items())
            shell.facts.append(closed(f"{name}: requires", schema["required"]))
        job = {"resource": "job"}
        calls = {"claim": {**job, "note": "hello"}, "renew": job, "who": job, "list": {}, "release": job, "wait": job}
        for name, arguments in calls.items():
            answer = ask("tools/call", name=name, arguments=arguments)
            shell.facts += fields(f"tenure mcp, {name}", answer.get("structuredContent"))
        pipe_of(server.stdin).close()


def _without_a_cluster(shell: Shell, cluster: Cluster) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent, socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        shell.variables["SILENT"] = "{}:{}".format(*silent.getsockname())
        shell.variables["DOWN"] = "{}:{}".format(*refusing.getsockname())
        shell.run("tenure delete job --endpoints $SILENT --timeout 2s")
        shell.run("tenure get job --endpoints $DOWN --timeout 100ms")
        shell.run("tenure exec job --no-wait --endpoints $DOWN --timeout 100ms -- true")
        shell.run("tenured health --addr $DOWN")
    for line in ("tenure version", "tenured version", "tenure completions bash", "tenured serve --config missing.toml"):
        shell.run(line)
    contexts = cluster.dir / "tenure/config.toml"
    contexts.parent.mkdir(exist_ok=True)
    contexts.write_text(CONTEXTS)
    shell.show("tenure context list")
    contexts.unlink()


def _operations(shell: Shell, cluster: Cluster) -> None:
    shell.variables["HTTP"] = cluster.address(1, "http")
    shell.run("tenured health --addr $HTTP")
    for line in ("status", "health", "upgrade --check", "limits"):
        shell.show(f"tenure cluster {line}")
    for line in ("limits --waiters-per-lease 7", "log-level info", "backup file", "transfer-leader", "remove-member 9"):
        shell.run(f"tenure cluster {line} -o json")
    shell.variables["PEER"] = cluster.address(3, "peer")
    shell.run("tenure cluster add-member 3 $PEER -o json")
    for line in ("check --backup file", "check --backup 1.toml", "restore file --data-dir new", "check --data-dir 1"):
        shell.run(f"tenured {line}")
    shell.variables["FOLLOWER"] = follower = cluster.raft_leader() % 3 + 1
    cluster.kill(follower)
    shell.run("tenure cluster health --timeout 1m")
    shell.run("tenured check --data-dir $FOLLOWER")
    shell.run("tenure cluster remove-member $FOLLOWER --timeout 1m -o json")
