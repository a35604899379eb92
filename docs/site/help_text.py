"""Turns the help of a command into Markdown: lists of its options, blocks of its examples, and paragraphs."""

import re
import textwrap

# A section is a title at the margin, with the indented and the empty lines below it.
SECTION = re.compile(r"^([A-Z][\w ]*):\n( .*\n(?: .*\n|\n)*)", re.MULTILINE)
# An item begins with a flag, or with anything that is indented by two. Its text follows a gap or a line break.
ITEM = re.compile(r"^(?:  | {6}(?=--))(\S.*?)(?: {2,}|$)(.*\n(?: {7}.*\n|\n)*)", re.MULTILINE)


def as_markdown(command: str, text: str) -> str:
    text, _, details = text.partition("\nDetails:\n")
    introduction, *rest = SECTION.split(text)
    about, _, usage = introduction.partition("Usage: ")
    usage, _, after_usage = usage.partition("\n\n")
    parts = [prose(about), block(re.sub(r"\n +", "\n", usage)), prose(after_usage)]
    for title, body, after in zip(rest[::3], rest[1::3], rest[2::3], strict=True):
        content = examples(body) if title.startswith("Example") else items(command, title, body)
        parts += [content and f"**{title}**", content, prose(after)]
    if details:
        parts += ["**Details**", prose(details)]
    return "\n\n".join(filter(None, parts)) + "\n"


def prose(text: str) -> str:
    """Marks flags as code, and escapes what Markdown would take for a tag, a link or an emphasis."""
    text = re.sub(r"(`[^`]*`)|(?<![\w-])--[a-z][a-z-]*", lambda it: it[1] or f"`{it[0]}`", text)
    return re.sub(r"(`[^`]*`)|[<*\[]", lambda it: it[1] or f"&#{ord(it[0])};", text.strip())


def block(code: str) -> str:
    return f"```bash\n{code.strip()}\n```"


def examples(body: str) -> str:
    """Moves the explanation at the right of each example into a comment above it."""
    lines = textwrap.dedent(body)
    return block(re.sub(r"(?m)^(\S.*?) {2,}(\S.*)$", r"# \2\n\1", lines))


def items(command: str, title: str, body: str) -> str:
    """Returns a list of definitions. Subcommands link to their own headings."""
    entries = []
    for term, text in ITEM.findall(body):
        meaning = prose(" ".join(text.split()))
        if term in ("help", "-h, --help"):
            continue
        if not meaning:
            entries.append(prose(term))
        elif title.startswith("Commands"):
            entries.append(f"[`{term}`](#{command.replace(' ', '-')}-{term})\n:   {meaning}")
        else:
            entries.append(f"`{term}`\n:   {meaning}")
    return "\n\n".join(entries)
