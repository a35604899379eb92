#!/usr/bin/env python3
"""Measures the files of each crate, and names those that are too long, or that use each other across folders.

    python3 tests/measure_code.py          prints a table, and the findings
    python3 tests/measure_code.py --check  also exits with 1 if there is a finding, as CI wants it

It needs nothing but Python 3.9 and git.
"""

import re
import statistics
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

MAX_FILE_LINES = 600

ROOT = Path(__file__).resolve().parent.parent
CRATES = ["proto", "names", "text", "lease", "kube", "gateway", "console", "server", "client", "cli", "bench", "tests/checker", "tests/fuzz", "tests/generated", "tests/launch", "tests/model", "tests/process", "tests/sim", "tests/table", "tests/users"]


def sources():
    """Returns the tracked and the new Rust files, grouped by crate."""
    names = subprocess.run(
        ["git", "ls-files", "--cached", "--others", "--exclude-standard", "*.rs"], cwd=ROOT, capture_output=True, text=True, check=True
    ).stdout.split()
    found = defaultdict(list)
    for name in sorted(set(names)):
        if (ROOT / name).exists() and not name.startswith("proto/src/generated/"):
            crate = next((crate for crate in CRATES if name.startswith(crate + "/")), None)
            if crate:
                found[crate].append(name)
    return found


def without_tests(text):
    """Cuts off the test module at the end of a file."""
    return re.split(r"\n#\[cfg\(test\)\]\n(?:#\[[^\n]*\]\n)*mod ", text)[0]


def use_paths(tree):
    """Expands `a::{b, c::{d, e}}` into the paths that it stands for."""
    tree = tree.strip()
    brace = tree.find("{")
    if brace < 0:
        yield re.sub(r"\s+as\s+\w+$", "", tree)
        return
    prefix, inside = tree[:brace], tree[brace + 1 : tree.rfind("}")]
    depth, part = 0, ""
    for char in inside + ",":
        if char == "," and depth == 0:
            if part.strip():
                for path in use_paths(part):
                    yield prefix + path
            part = ""
            continue
        depth += {"{": 1, "}": -1}.get(char, 0)
        part += char


class Modules:
    """The files of one crate as modules, and which file uses which."""

    def __init__(self, crate, files):
        source = crate + "/src/"
        self.file_of, self.uses, self.exports = {}, defaultdict(set), {}
        texts = {}
        for name in files:
            if not name.startswith(source) or re.search(r"(^|[/_])tests?(\.rs|/)|/bin/|main\.rs$", name):
                continue
            path = tuple(name[len(source) : -3].split("/"))
            path = path[:-1] if path[-1] in ("mod", "lib") else path
            self.file_of[path] = name
            texts[path] = re.sub(r"//[^\n]*|(?<=pub)\(in [\w:]+\)", "", without_tests((ROOT / name).read_text()))
        for path, text in texts.items():
            for public, tree in re.findall(r"^\s*(pub(?:\([^)]*\))? )?use ([^;]+);", text, re.M):
                for used in use_paths(re.sub(r"\s+", " ", tree)):
                    if public:
                        self.exports[path + (used.split("::")[-1],)] = self.absolute(path, used)
        for path, text in texts.items():
            # The crate's root has every exported macro.
            for name in re.findall(r"#\[macro_export\]\s*macro_rules! (\w+)", text):
                self.exports[(name,)] = path + (name,)
        for path, text in texts.items():
            found = [used for _, tree in re.findall(r"^\s*(pub(?:\([^)]*\))? )?use ([^;]+);", text, re.M) for used in use_paths(re.sub(r"\s+", " ", tree))]
            found += re.findall(r"\b(?:crate|super)(?:::\w+)+", re.sub(r"^\s*(?:pub(?:\([^)]*\))? )?use [^;]+;", "", text, flags=re.M))
            for used in found:
                target = self.resolve(self.absolute(path, used))
                if target is not None and target != path:
                    self.uses[path].add(target)

    def absolute(self, path, used):
        """Returns the path from the crate's root, or None for another crate's."""
        parts = [part.strip() for part in used.split("::")]
        if parts[0] == "crate":
            return tuple(parts[1:])
        here = path
        while parts and parts[0] in ("super", "self"):
            here = here[:-1] if parts[0] == "super" else here
            parts = parts[1:]
            if not parts:
                return here
            if used.startswith("self") or used.startswith("super"):
                continue
        if used.startswith(("super", "self")):
            return here + tuple(parts)
        return path + tuple(parts) if path + (parts[0],) in self.file_of else None

    def resolve(self, target, depth=0):
        """Finds the module that defines what the path names, through re-exports."""
        if target is None or depth > 8:
            return None
        if target in self.exports and self.exports[target] not in (None, target):
            return self.resolve(self.exports[target], depth + 1)
        for length in range(len(target), -1, -1):
            if target[:length] in self.file_of:
                # Only the first name after the module can be a re-export.
                name = target[: length + 1]
                if length < len(target) - 1 and name in self.exports and self.exports[name] not in (None, name):
                    return self.resolve(self.exports[name] + target[length + 1 :], depth + 1)
                return target[:length]
        return None

    def circles(self):
        """Returns the groups of files that use each other and lie in more than one folder."""
        index, low, stack, groups = {}, {}, [], []

        def visit(node):
            index[node] = low[node] = len(index)
            stack.append(node)
            for other in self.uses[node]:
                if other not in index:
                    visit(other)
                    low[node] = min(low[node], low[other])
                elif other in stack:
                    low[node] = min(low[node], index[other])
            if low[node] == index[node]:
                group = []
                while not group or group[-1] != node:
                    group.append(stack.pop())
                groups.append(group)

        for node in list(self.file_of):
            if node not in index:
                visit(node)
        return [[self.file_of[node] for node in sorted(group)] for group in groups if len({self.folder(node) for node in group}) > 1]

    def folder(self, node):
        """Returns the folder of a module. One that has modules below it lies in theirs, whether its file is `x.rs` or `x/mod.rs`."""
        has_children = any(other[:-1] == node for other in self.file_of if other)
        return node if has_children else node[:-1]


def main():
    sys.setrecursionlimit(10_000)
    found, broken = sources(), []
    print("crate           files  median  largest")
    for crate in CRATES:
        lines = {name: (ROOT / name).read_text().count("\n") for name in found[crate]}
        print(f"{crate:<14}{len(lines):>7}{statistics.median(lines.values()):>8.0f}{max(lines.values()):>9}")
        broken += [f"{name} has {count} lines; the limit is {MAX_FILE_LINES}" for name, count in lines.items() if count > MAX_FILE_LINES]

    for crate in CRATES:
        for circle in Modules(crate, found[crate]).circles():
            broken.append(f"files in several folders use each other: {', '.join(circle)}")
    print("\n" + ("\n".join(broken) or "All limits are kept."))
    return 1 if broken and "--check" in sys.argv else 0


if __name__ == "__main__":
    sys.exit(main())
