"""The chart's scenes, one topic per module. All modules are imported, also outside the lab, to find their scenes."""

import importlib
import pkgutil
import sys
from collections.abc import Callable
from typing import NamedTuple

Play = Callable[[], None]


class Scene(NamedTuple):
    name: str
    play: Play
    needs_previous: bool


_SCENES: dict[str, Scene] = {}


def scene(*, needs_previous: bool = False) -> Callable[[Play], Play]:
    """Registers `a_function` as `a-function`. `needs_previous` asks for the previous release's image and chart."""

    def register(play: Play) -> Play:
        name = play.__name__.replace("_", "-")
        assert name not in _SCENES, f"two scenes are named {name}"
        _SCENES[name] = Scene(name, play, needs_previous)
        return play

    return register


def choose(names: list[str]) -> list[Scene]:
    """Returns the named scenes, or all if there is no name."""
    for module in pkgutil.iter_modules(__path__):
        importlib.import_module(f"{__name__}.{module.name}")
    if unknown := [name for name in names if name not in _SCENES]:
        sys.exit(f"{unknown[0]} is not a scene: choose from {', '.join(_SCENES)}")
    return [_SCENES[name] for name in names or _SCENES]
