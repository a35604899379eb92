"""A Kubernetes namespace that lasts for a `with` block, and reports its state if the block fails."""

import base64
import json
import shutil
from contextlib import suppress
from pathlib import Path
from typing import Any, Self

from machine import HOME
from waiting import NotYet

from pods.commands import TIMEOUT, command, within
from pods.layout import LOGS

MAX_LINES = 40


class Namespace:
    # `chart.sh scenes --keep` sets this.
    keep = False

    def __init__(self, namespace: str, pod_security: str, create: bool = True) -> None:
        self.namespace, self._pod_security, self._create = namespace, pod_security, create
        # The working directory of all commands.
        self.folder = HOME / "work" / namespace

    def __enter__(self) -> Self:
        shutil.rmtree(self.folder, ignore_errors=True)
        self.folder.mkdir(parents=True)
        self.remove(wait=True)
        if self._create:
            self.kubectl("create", "namespace", self.namespace)
            level = f"pod-security.kubernetes.io/enforce={self._pod_security}"
            self.kubectl("label", "namespace", self.namespace, level)
            within(120, lambda: self.get("serviceaccount/default"), "the namespace accepts pods")
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if isinstance(error, Exception):
            self.dump()
        if not self.keep:
            self.remove()

    def run(self, *words: str | Path, stdin: str = "", timeout: float = TIMEOUT) -> str:
        return command(*words, stdin=stdin, cwd=self.folder, timeout=timeout)

    def kubectl(self, *words: str | Path, stdin: str = "", timeout: float = TIMEOUT) -> str:
        return self.run("kubectl", "-n", self.namespace, *words, stdin=stdin, timeout=timeout)

    def get(self, *words: str) -> Any:
        """Returns the result of `kubectl get` as a document."""
        return json.loads(self.kubectl("get", *words, "-o", "json"))

    def secret(self, name: str) -> dict[str, str]:
        return {key: base64.b64decode(value).decode() for key, value in self.get("secret", name)["data"].items()}

    def put_secret(self, name: str, files: dict[str, str]) -> None:
        data = {key: base64.b64encode(text.encode()).decode() for key, text in files.items()}
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "data": data}
        self.kubectl("apply", "--validate=false", "-f", "-", stdin=json.dumps(secret))

    def dump(self) -> None:
        """Prints objects, events and logs. Logs come from the nodes' files, which include those of crashes."""
        reports = {}
        for query in ("pods,statefulsets,jobs,pvc -o wide", "events --sort-by=.lastTimestamp"):
            try:
                reports[query] = self.kubectl("get", *query.split(), timeout=30)
            except NotYet as error:
                reports[query] = str(error)
        for log in sorted(LOGS.glob(f"*/pods/{self.namespace}_*/*/*.log")):
            with suppress(FileNotFoundError):
                reports[str(log.relative_to(LOGS))] = log.read_text(errors="replace")
        for title, text in reports.items():
            print(f"--- {self.namespace}: {title}", *text.splitlines()[-MAX_LINES:], sep="\n")
        # The kubelets delete their files together with the pods.
        with (LOGS / f"failure-{self.namespace}.log").open("a") as file:
            file.writelines(f"--- {title}\n{text}\n" for title, text in reports.items())

    def remove(self, wait: bool = False) -> None:
        self.kubectl("delete", "namespace", self.namespace, "--ignore-not-found", f"--wait={wait}", timeout=300)
