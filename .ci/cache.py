"""Copies compiled dependencies between a checkout and a cache, so that a new clone need not compile them again.

    cache.py restore TARGET    fills TARGET/debug, unless that exists
    cache.py save TARGET       replaces the cache with the dependencies in TARGET/debug

TENURE_CI_CACHE names the cache, and an empty value turns it off. Cargo decides what is still up to date. Our own crates
are never cached: cargo compares their sources only by time, and could take another clone's build for current.
"""

import fcntl
import os
import shutil
import sys
from pathlib import Path

# Old versions pile up as clones restore and save in turn. Past this size, the cache starts again empty.
MAX_BYTES = 6 * 2**30


def dependencies(profile: Path) -> set[Path]:
    """Returns the folders build/PACKAGE/HASH of all crates but ours, relative to the folder of a profile."""
    # The pattern leaves out what older versions of cargo have put into this folder.
    units = profile.glob("build/*/" + "[0-9a-f]" * 16)
    return {unit.relative_to(profile) for unit in units if not unit.parent.name.startswith("tenure-")}


def copy(source: Path, destination: Path) -> None:
    """Copies the dependencies with their times. The destination appears only when it is complete."""
    partial = destination.with_suffix(".partial")
    shutil.rmtree(partial, ignore_errors=True)
    try:
        partial.mkdir(parents=True)
        for path in dependencies(source):
            shutil.copytree(source / path, partial / path, symlinks=True)
        partial.rename(destination)
    finally:
        shutil.rmtree(partial, ignore_errors=True)


def discard(cached: Path) -> None:
    """Removes the cache, so that no interruption can leave a part of it under its name."""
    trash = cached.with_suffix(".partial")
    shutil.rmtree(trash, ignore_errors=True)
    if cached.exists():
        shutil.rmtree(cached.rename(trash))


def restore(cached: Path, profile: Path) -> None:
    # A library fits only the very libraries that it was compiled with, so two builds are never merged.
    if cached.exists() and not profile.exists():
        copy(cached, profile)
        print(f"restored compiled dependencies from {cached}")


def save(cached: Path, profile: Path) -> None:
    if dependencies(profile) <= dependencies(cached):
        return
    with (profile / ".cargo-build-lock").open("a") as build_lock:
        # This fails while a build is writing the files.
        fcntl.flock(build_lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        discard(cached)
        copy(profile, cached)
    if sum(path.lstat().st_size for path in cached.rglob("*")) > MAX_BYTES:
        discard(cached)
        print(f"the dependencies in {profile} are too large to cache: run `cargo clean`")
    else:
        print(f"saved compiled dependencies in {cached}")


def main() -> None:
    actions = {"restore": restore, "save": save}
    if len(sys.argv) != 3 or sys.argv[1] not in actions:
        sys.exit(__doc__)
    default = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "tenure"
    folder = os.environ.get("TENURE_CI_CACHE", default)
    if not folder:
        return
    try:
        Path(folder).mkdir(parents=True, exist_ok=True)
        with Path(folder, "compiled-dependencies.lock").open("a") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            actions[sys.argv[1]](Path(folder, "compiled-dependencies"), Path(sys.argv[2], "debug"))
    except OSError as error:
        print(f"cannot {sys.argv[1]} the cache in {folder}, and continuing without it: {error}", file=sys.stderr)


if __name__ == "__main__":
    main()
