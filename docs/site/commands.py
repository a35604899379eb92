"""Makes the reference of the command line from the help of the programs."""

import re
from collections.abc import Iterator

import help_text
from places import BIN_DIR, output


def help_of(command: str, flag: str = "-h") -> str:
    program, *words = command.split()
    # The help shows the values of variables, so it gets none of this machine. Wide lines keep each example whole.
    return output(BIN_DIR / program, *words, flag, env={"COLUMNS": "120", "NO_COLOR": "1"})


def groups(command: str) -> Iterator[tuple[str, list[str]]]:
    """Yields each heading of subcommands with their names."""
    for title, rows in re.findall(r"(?m)^(Commands.*):\n((?: .*\n)+)", help_of(command)):
        yield title, [name for name in re.findall(r"(?m)^  (\S+)", rows) if name != "help"]


def below(command: str) -> Iterator[str]:
    """Yields a command and all its subcommands."""
    yield command
    for _, names in groups(command):
        for name in names:
            yield from below(f"{command} {name}")


def reference(program: str) -> str:
    """Returns a page with the help of each command. The global options stand only at its top."""
    parts = []
    for command in below(program):
        text = help_of(command, "--help")
        if command != program:
            text = re.sub(r"(?m)^Global options:\n(?: .*\n|\n)+", "", text)
        parts.append(f"{'#' * len(command.split())} {command}\n\n{help_text.as_markdown(command, text)}")
    return "\n".join(parts)


def table() -> str:
    """Returns the table of docs/cli.md. It has the order of the declarations, as the completions show it."""
    script = output(BIN_DIR / "tenure", "completions", "fish")
    names = set(below("tenure"))
    declared = [f"tenure {name}" for name in re.findall(r'needs_command" -f -a "([\w-]+)"', script)]
    leaves = [it for name in declared if name in names for it in below(name) if not any(groups(it))]
    rows = (f"| `{it}` | {' '.join(help_of(it).partition('Usage:')[0].split())} |\n" for it in leaves)
    return "| command | what it does |\n|---|---|\n" + "".join(rows)
