"""Types the commands of the quick start into terminals, and compares what they show with the page.

terminals.py PAGE

The paragraph before a block of the language `console` names its terminal in bold. In a block, `$ ` starts a command,
`^C` presses Ctrl-C, `…` stands for any number of lines, and the other lines are the next output of that terminal.
The page kills a process by name, so run this in a PID namespace of its own, as quick-start.sh does.
"""

import os
import pty
import re
import select
import sys
import termios
import time
from pathlib import Path

from follow import BUILD_TIMEOUT, TIMEOUT, TOTAL, builds, comparable

# The prompt shows the exit code of the last command.
PROMPT = re.compile(r"<exit (\d+)>")
# Times of day, and two lengths of time within what a slow machine adds to them.
TIMES = re.compile(r"\d\d:\d\d:\d\d UTC|(?<=for another )(10m|[89]m(\d+s)?)|(?<=for up to )1[5-9](?= s)")
# An action is a command, which goes on after a backslash, or Ctrl-C. The first lines of a block may have no action.
ACTION = re.compile(r"(?m)^(?:\$ ((?:.*\\\n)*.*)\n|(\^C)\n|\A)((?:(?!\$ |\^C).*\n)*)")


class Terminal:
    def __init__(self):
        pid, self.file = pty.fork()
        if pid == 0:
            settings = termios.tcgetattr(0)
            settings[3] &= ~termios.ECHO
            termios.tcsetattr(0, termios.TCSANOW, settings)
            prompts = {"PS1": "<exit $?>", "PS2": "", "NO_COLOR": "1", "TERM": "dumb", "HISTFILE": ""}
            os.execvpe("bash", ["bash", "--norc", "--noediting"], os.environ | prompts)
        self.unread, self.code, self.timeout = "", 0, TIMEOUT

    def wait_for(self, find, what):
        """Reads until `find` returns something for the unread output."""
        deadline = time.monotonic() + self.timeout
        while not (found := find(self.unread)):
            if not select.select([self.file], [], [], max(0, deadline - time.monotonic()))[0]:
                sys.exit(f"after {self.timeout} s, the terminal does not show\n{what}\nIt shows:\n{self.unread}")
            self.unread += os.read(self.file, 65536).decode().replace("\r", "")
        return found

    def finish(self):
        """Waits until the last command has ended as expected, without output that the page does not show."""
        prompt = self.wait_for(PROMPT.search, "a prompt")
        assert not self.unread[: prompt.start()].strip(), f"the page does not show:\n{self.unread}"
        assert int(prompt[1]) == self.code, f"the exit code is {prompt[1]}, and not {self.code}"
        self.unread = self.unread[prompt.end() :]

    def start(self, command, shown):
        self.finish()
        self.code = 1 if shown.startswith("error:") else 0
        self.timeout = BUILD_TIMEOUT if builds(command) else TIMEOUT
        os.write(self.file, f"{command}\n".encode())


def normal(text, names):
    # `comparable` finds a token by the word before it, which a table lacks.
    text = re.sub(r"(?<=  )(?=\d{16} )", "token ", text)
    return re.sub(r" +", " ", TIMES.sub("<time>", comparable(text, names)))


def without_noise(printed):
    """Drops log lines, which a slow disk causes, and the row of a candidate that saw no leader at first."""
    return re.sub(r"(?m)^\S+Z +(WARN|INFO|VACANT) .*\n", "", printed)


def expect(terminal, shown, shown_names, printed_names):
    """Reads the lines that the page shows. What follows a final `…` is left for the next action to discard."""
    lines = normal(shown, shown_names).splitlines(keepends=True)
    pattern = re.compile("".join(r"(?:.*\n)*?" if line == "…\n" else re.escape(line) for line in lines))

    def find(unread):
        for end in (newline.end() for newline in re.finditer("\n", unread)):
            names = dict(printed_names)
            if pattern.fullmatch(normal(without_noise(unread[:end]), names)):
                return end, names
        return None

    end, names = terminal.wait_for(find, shown)
    terminal.unread = terminal.unread[end:]
    printed_names.update(names)


def blocks(page):
    """Yields each block with the numbers of its terminals."""
    found = re.findall(r"(?m)^(.+)\n\n```console\n((?s:.*?))^```$", page)
    assert len(found) == page.count("```console"), "a block has no paragraph before it"
    for paragraph, block in found:
        [name] = re.findall(r"\*\*(every terminal|terminal [1-4])\*\*", paragraph)
        yield ([1, 2, 3, 4] if name == "every terminal" else [int(name[-1])]), block


def follow(page):
    terminals = {number: Terminal() for number in (1, 2, 3, 4)}
    shown_names, printed_names, elided, count = {}, {}, set(), 0
    began = time.monotonic()
    for numbers, block in blocks(page.read_text()):
        for number in numbers:
            terminal = terminals[number]
            for command, interrupt, shown in filter(any, ACTION.findall(block)):
                if command and number in elided:
                    prompt = terminal.wait_for(PROMPT.search, "a prompt")
                    terminal.unread = terminal.unread[prompt.start() :]
                if command:
                    assert not re.search(r"\bjq\b|[&(]", command), f"the quick start must stay simple: {command}"
                    terminal.start(command, shown)
                    count += 1
                if interrupt:
                    os.write(terminal.file, b"\x03")
                if shown.rstrip("…\n"):
                    expect(terminal, shown.removesuffix("…\n"), shown_names, printed_names)
                elided = elided | {number} if shown.endswith("…\n") else elided - {number}
                if builds(command):
                    terminal.wait_for(PROMPT.search, "a prompt")
                    began = time.monotonic()
    # The page does not look at the terminal of the killed candidate again.
    terminals[3].wait_for(lambda unread: "Killed" in unread, "Killed")
    # The page must have put its own programs on the path, whatever else is installed.
    terminals[2].start('[[ $(command -v tenured) == "$PWD"/* && $(command -v tenure) == "$PWD"/* ]]', "")
    for number in 1, 2, 4:
        terminals[number].finish()
    for names in shown_names, printed_names:
        tokens = [int(name) for name in names if name.isdigit()]
        assert len(tokens) == 3 and tokens == sorted(tokens), f"the tokens do not grow: {tokens}"
    seconds = time.monotonic() - began
    assert seconds < TOTAL, f"the commands take {seconds:.0f} s"
    print(f"{page}: {count} commands print what the page shows, in {seconds:.0f} s after the build")


if __name__ == "__main__":
    follow(Path(sys.argv[1]))
