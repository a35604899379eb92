"""Prints the steps that the changes since a commit can affect, for `.ci/run changed`.

    affected.py BASE STEP...

The steps are those to choose from. Uncommitted and untracked files count too. The reasons go to stderr.
"""

import re
import subprocess
import sys
from fnmatch import fnmatchcase
from pathlib import Path

ALL = "all"
OWN_SDK_TESTS = "sdk-python sdk-go sdk-js sdk-java"
# These steps use every SDK.
SDK_USERS = "sdks elections election-faults guard documented site guides compose chaos timed"
SIMULATION = "simulation safety-bugs campaign bugs"
# These steps use the harness in tests/process.
PROCESS_TESTS = "test stored-data storage abuse bench kube kube-rs chaos operations upgrades tools timed"
# These steps use the fixtures in sdk-tests.
FIXTURE_USERS = f"{OWN_SDK_TESTS} {SDK_USERS} web postgresql patroni kubernetes chart"
# These steps compile or run `tenure` and `tenured`.
PROGRAMS = (
    f"{PROCESS_TESTS} {FIXTURE_USERS} packages tutorial runbook install fuzz readme release crates image"
    " example compose-upgrade downloads"
)

# The first rule that matches a path names its steps. A `*` also matches slashes. A path without a rule selects all.
RULES = {
    # Tests read the prose or the tables of these pages. For other pages, see EXAMPLES.
    "CHANGELOG.md": "site documented",
    "docs/errors.md": "site test",
    "docs/grpc.md": "site guides stubs",
    "docs/cli.md": "site test",
    "docs/contributing/abuse.md": "site abuse",
    "docs/contributing/chaos.md": "site chaos",
    "packaging/quick-start-intro.md": "downloads",
    "*.md": "site",
    "docs/openapi.json": "site test web",
    "docs/*.yaml": "site test kube",
    "docs/examples/python/*": "site guides sdk-python",
    "docs/examples/grpcio/*": "site guides election-faults",
    "tests/site/test_stubs.py tests/site/stubs.py": "guides stubs",
    "docs/site/* docs/examples/* tests/site/*": "site guides",
    "docs/*.svg docs/*.png": "site",
    "tests/kube-clients/*": "kube kube-rs install",
    # Cargo unifies features, so one manifest can change the build of any crate.
    "*Cargo.toml Cargo.lock": ALL,
    "lease/tests/*": "test safety-bugs bugs fuzz",
    "kube/tests/* lease/examples/*": "test",
    "client/examples/*": "test tools timed tutorial compose site guides",
    "client/driver/* client/build-driver.sh": "sdks elections election-faults guard compose timed",
    "examples/service/*": "example compose",
    "proto/*": f"{PROGRAMS} {SIMULATION} protos stubs",
    "lease/*": f"{PROGRAMS} {SIMULATION} model table",
    "client/* names/* text/*": f"{PROGRAMS} {SIMULATION}",
    "server/* kube/* gateway/* console/*": f"{PROGRAMS} {SIMULATION}",
    "cli/*": PROGRAMS,
    "bench/install-etcd.sh": "bench patroni",
    "bench/*": "bench",
    "sdk/*/toolchain.sh sdk-tests/need-packages.sh sdk-tests/own-network.sh": ALL,
    "sdk/python/*": f"sdk-python {SDK_USERS} postgresql patroni chart",
    "sdk/go/*": f"sdk-go {SDK_USERS} postgresql",
    "sdk/js/*": f"sdk-js {SDK_USERS}",
    "sdk/java/*": f"sdk-java {SDK_USERS}",
    "sdk-tests/behave.py sdk-tests/behaviour/scenes/* sdk-tests/standby.py": "sdks",
    "sdk-tests/election* sdk-tests/silent_node.py": "elections election-faults guard upgrades timed",
    "sdk-tests/short_leases.py": "timed",
    "sdk-tests/ending* sdk-tests/guard*": "elections guard",
    "sdk-tests/proxies.py": "elections election-faults web guides",
    "sdk-tests/*.json": f"test {OWN_SDK_TESTS}",
    "sdk-tests/*": FIXTURE_USERS,
    "packaging/monitoring/*": "operations runbook install",
    "packaging/patroni/*": "postgresql patroni",
    "packaging/kubernetes/*": "chart",
    "packaging/helm/*": "test install site documented chart",
    "packaging/deb/* packaging/systemd/*": "install runbook downloads",
    "cluster-configs/*": "test compose compose-upgrade tutorial site downloads",
    "Dockerfile .dockerignore docker-compose.yml": "compose compose-upgrade tutorial install image",
    "tests/checker/* tests/users/*": f"{PROCESS_TESTS} {SIMULATION} fuzz",
    "tests/process/tests/cli/*": "test tools timed upgrades",
    "tests/process/tests/cluster/* tests/grpc_by_reflection.py": "test tools timed",
    "tests/process/tests/sdk/*": "test tools timed",
    "tests/process/tests/operations/*": "operations stored-data tools timed upgrades",
    "tests/process/src/slow_disk.c": f"{PROCESS_TESTS} elections election-faults",
    "tests/process/* tests/launch/*": f"{PROCESS_TESTS} patroni compose-upgrade chart",
    "tests/sim/rustc-with-bugs": ALL,
    "tests/sim/*": SIMULATION,
    "tests/model/*": f"model {SIMULATION}",
    "tests/fuzz/*": "fuzz",
    "tests/table/*": "table",
    "tests/generated/*": "test",
    "tests/data/*": "stored-data postgresql",
    "tests/documented/*": "documented",
    "tests/docker/*": "compose compose-upgrade tutorial runbook install image",
    "tests/tutorial/*": "tutorial guides downloads documented",
    "tests/downloads.sh .ci/release": "downloads",
    "tests/web/requirements.txt tests/web/test.sh": "web site guides stubs election-faults compose documented",
    "tests/web/*": "web site guides",
    "tests/postgresql/*": "postgresql patroni",
    "tests/kubernetes/pods/* tests/kubernetes/chart.sh": "chart",
    "tests/kubernetes/*": "kubernetes chart",
    "tests/first_command.py": "readme release",
    "tests/install-crates.sh": "crates",
    "tests/measure_code.py rustfmt.toml": "format",
    "tests/ci/* .ci/affected.py .ci/cache.py .ci/release-notes": "ci-test",
    ".ci/lint* .ci/biome-rules.json .ci/checkstyle.xml .ci/mypy.ini .ci/node.d.ts": "lint-test",
    ".github/*": "workflows",
    "clippy.toml": "clippy",
    "deny.toml": "licences",
}

# These steps run the examples of a page. They are selected only if `examples` finds a change.
EXAMPLES = {
    "README.md": "tutorial readme release ci-test",
    "docs/quick-start.md": "tutorial downloads ci-test",
    "docs/tutorial.md": "tutorial ci-test",
    "docs/reference/building.md": "ci-test",
    "docs/cron.md docs/shards.md": "test tools",
    "docs/http.md docs/sharing.md": "web",
    "docs/operations/proxies.md": "web guides election-faults",
    "docs/fencing.md docs/fence-postgresql.md docs/address.md tests/postgresql/*": "postgresql",
    "docs/postgresql.md": "postgresql patroni",
    "docs/kubernetes-cluster.md": "test kubernetes",
    "docs/guard.md": "test install",
    "docs/locks-and-cron.md docs/security.md": "install",
    "docs/operations/install.md docs/operations/certificates.md docs/operations/upgrade.md": "runbook install",
    "docs/operations/helm.md": "runbook chart",
    "docs/operations/*": "runbook",
    "sdk/python/*": "sdk-python",
    "sdk/go/*": "sdk-go",
    "sdk/js/*": "sdk-js",
    "sdk/java/*": "sdk-java",
}


def first_match(rules: dict[str, str], path: str, default: str) -> set[str]:
    """Returns the steps of the first rule that matches a path."""
    for patterns, steps in rules.items():
        if any(fnmatchcase(path, pattern) for pattern in patterns.split()):
            return set(steps.split())
    return set(default.split())


def examples(page: str) -> list[str]:
    """Returns the code blocks of a page, and the headings and bold labels by which tests choose among them."""
    return re.findall(r"(?m)^ *```(?s:.*?)^ *```|^#.*|\*\*(?:terminal \d|every terminal)\*\*", page)


def steps_for(path: str, examples_changed: bool) -> set[str]:
    """Returns the steps that a change of one file can affect, which may include ALL."""
    # A page or a comment may refer to any file.
    steps = {"docs"} | first_match(RULES, path, ALL)
    if path.endswith(".rs"):
        steps |= {"format", "clippy", "rustdoc"}
    elif not path.endswith(".md"):
        steps.add("lint")
    elif examples_changed:
        steps |= first_match(EXAMPLES, path, "")
    return steps


def git(*arguments: str, check: bool = True) -> str:
    """Returns the output of git."""
    return subprocess.run(["git", *arguments], capture_output=True, check=check).stdout.decode(errors="replace")


def changed_paths(base: str) -> list[str]:
    """Returns the files that differ from a commit. A renamed file counts under both names."""
    tracked = git("diff", "--name-only", "--no-renames", "-z", base, "--")
    untracked = git("ls-files", "--others", "--exclude-standard", "-z")
    return sorted(set((tracked + untracked).split("\0")) - {""})


def have_examples_changed(base: str, path: str) -> bool:
    """Compares the examples of a page with those at a commit. A missing page has none."""
    before = git("show", f"{base}:{path}", check=False)
    after = Path(path).read_text(encoding="utf-8", errors="replace") if Path(path).is_file() else ""
    return examples(before) != examples(after)


def select(base: str) -> set[str]:
    """Returns the steps for all changes, and reports the first file that selects each."""
    commit = git("rev-parse", "--verify", "--quiet", "--end-of-options", f"{base}^{{commit}}", check=False).strip()
    if not commit:
        print(f"{base!r} is no commit of this clone, so all steps are selected: correct or fetch it", file=sys.stderr)
        return {ALL}
    selected: set[str] = set()
    for path in changed_paths(commit):
        steps = steps_for(path, path.endswith(".md") and have_examples_changed(commit, path))
        if ALL in steps:
            print(f"{path!r} selects all steps, because .ci/affected.py has no narrower rule", file=sys.stderr)
            return {ALL}
        if steps - selected:
            print(f"{path!r} selects:", *sorted(steps - selected), file=sys.stderr)
        selected |= steps
    return selected


def main() -> None:
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    selected = select(sys.argv[1])
    print(*(step for step in sys.argv[2:] if step in selected or ALL in selected))


if __name__ == "__main__":
    main()
