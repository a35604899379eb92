"""Tests the Helm chart on real pods.

chart.sh [SCENE...]                  start the lab, run these scenes or all, and stop it
chart.sh up                          start the lab
chart.sh run COMMAND...              run a command in the lab, in a read-only copy of the checkout
chart.sh scenes [--keep] [SCENE...]  run scenes in the lab; --keep leaves their releases installed
chart.sh image [--current]           reload Tenure's programs and images; --current omits the previous release
chart.sh down                        stop the lab
"""

import os
import signal
import sys
from contextlib import ExitStack

from pods import sandbox, scenes, staging
from pods.layout import PREVIOUS_IMPORTED


def call(module: str, *arguments: str) -> None:
    """Runs a module of this package in the lab, and exits if it fails."""
    if code := sandbox.execute("python3", "-u", "-m", f"pods.{module}", *arguments, detached=module == "cluster"):
        sys.exit(code)


def up(cleanup: ExitStack, outlives_caller: bool) -> None:
    if sandbox.first_process():
        sys.exit("the lab is already up: use `chart.sh scenes`, or stop it with `chart.sh down`")
    # A run that was killed leaves files and empty cgroups.
    sandbox.remove()
    cleanup.callback(sandbox.remove)
    sandbox.create_home()
    staging.current_programs()
    staging.tools()
    staging.checkout()
    sandbox.start(outlives_caller)
    call("cluster")


def refresh() -> None:
    if not sandbox.first_process():
        sys.exit("the lab is not up: start it with `chart.sh up`")
    staging.checkout()


def load_previous_release() -> None:
    staging.previous_release()
    call("images", "previous")


def play(arguments: list[str]) -> None:
    chosen = scenes.choose([name for name in arguments if name != "--keep"])
    if any(scene.needs_previous for scene in chosen) and not sandbox.outside(PREVIOUS_IMPORTED).exists():
        load_previous_release()
    call("runner", *arguments)


def main() -> None:
    # The lab's users must be able to read what is copied for them.
    os.umask(0o022)
    for number in sandbox.STOP_SIGNALS:
        signal.signal(number, lambda received, _: sys.exit(128 + received))
    with ExitStack() as cleanup:
        match sys.argv[1:]:
            case ["-h" | "--help"]:
                print(f"{__doc__}\nScenes:", *(scene.name for scene in scenes.choose([])))
            case ["obstacle"]:
                print(*sandbox.obstacle() or ())
            case ["up"]:
                up(cleanup, outlives_caller=True)
                cleanup.pop_all()
            case ["run", program, *arguments]:
                refresh()
                sys.exit(sandbox.execute(program, *arguments))
            case ["scenes", *arguments]:
                refresh()
                play(arguments)
            case ["image", *options] if options in ([], ["--current"]):
                refresh()
                staging.current_programs()
                call("images", "current")
                if not options:
                    load_previous_release()
            case ["down"]:
                sandbox.remove()
            case ["up" | "run" | "image" | "down", *_]:
                sys.exit(__doc__)
            case names:
                # This rejects unknown names before the slow start.
                scenes.choose(names)
                up(cleanup, outlives_caller=False)
                play(names)


if __name__ == "__main__":
    main()
