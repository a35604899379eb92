"""The program `tenure-patroni`."""

from __future__ import annotations

import argparse
import sys
from pathlib import Path
from typing import Any, cast

from ... import Misuse
from ._section import client_of

_MODULE = "from tenure.integrations.patroni.store import Tenure  # noqa: F401\n"


def register() -> None:
    """Writes a module into Patroni's folder of stores, which is the only place where Patroni looks."""
    from patroni import dcs

    file = Path(dcs.__file__).with_name("tenure.py")
    try:
        if not file.exists() or file.read_text() != _MODULE:
            file.write_text(_MODULE)
            file.chmod(0o644)
    except OSError as error:
        sys.exit(f"error: {file} cannot be written ({error.strerror}); run this as the user who installed Patroni")
    print(f"Tenure is registered in {file}")


def validate(file: str) -> None:
    """Runs Patroni's validator, whose schema has only the stores that come with Patroni."""
    from patroni import config, exceptions, validator

    if "tenure" not in validator.available_dcs:
        sys.exit("error: Patroni does not know Tenure; run tenure-patroni register")
    for key, case in cast("dict[Any, Any]", validator.schema.validator).items():
        if isinstance(key, validator.Or) and "tenure" in key.args:
            case._schema["tenure"] = dict
    validator.populate_validate_params(ignore_listen_port=True)
    try:
        read = config.Config(file, validator=validator.schema)
        if others := [name for name in validator.available_dcs if name != "tenure" and name in read]:
            sys.exit(f"error: {file}: Patroni uses only one store; replace the section {others[0]} by tenure")
        client_of(read["tenure"])
    except exceptions.ConfigParseError as error:
        sys.exit(f"error: {file}: {error.value}")
    except Misuse as error:
        sys.exit(f"error: {file}: the section tenure is wrong: {error}")


def main() -> None:
    """Runs the command that the arguments name."""
    parser = argparse.ArgumentParser(prog="tenure-patroni", description="Set up Tenure as the store of Patroni")
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("register", help="make Tenure known to the Patroni of this Python")
    commands.add_parser("validate", help="check a file, in the place of patroni --validate-config").add_argument("file")
    args = parser.parse_args()
    try:
        from patroni.version import __version__ as version
    except ImportError:
        sys.exit(f"error: {sys.executable} has no Patroni; install this package with its extra [patroni]")
    if int(version.split(".")[0]) < 4:
        sys.exit(f"error: Patroni {version} is too old for Tenure; upgrade it to version 4")
    if args.command == "register":
        register()
    else:
        validate(args.file)
