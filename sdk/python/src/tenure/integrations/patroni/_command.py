"""The program `tenure-patroni`."""

from __future__ import annotations

import argparse
import sys
from pathlib import Path
from typing import Any, cast

from ... import Misuse
from ._section import client_of
from ._warnings import warnings_of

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
    """Runs Patroni's validator, whose schema has only the stores that come with Patroni, and adds warnings."""
    import yaml
    from patroni import config, exceptions, validator

    _require_registration()
    for key, case in cast("dict[Any, Any]", validator.schema.validator).items():
        if isinstance(key, validator.Or) and "tenure" in key.args:
            case._schema["tenure"] = dict
    validator.populate_validate_params(ignore_listen_port=True)
    try:
        read = config.Config(file, validator=validator.schema)
        if others := [name for name in validator.available_dcs if name != "tenure" and name in read]:
            sys.exit(f"error: {file}: Patroni uses only one store; replace the section {others[0]} with tenure")
        client_of(read["tenure"])
    except exceptions.ConfigParseError as error:
        sys.exit(f"error: {file}: {error.value}")
    except (OSError, UnicodeError, yaml.YAMLError) as error:
        sys.exit(f"error: {file} cannot be read: {error}")
    except Misuse as error:
        sys.exit(f"error: {file}: the tenure section is invalid: {error}")
    for warning in warnings_of(read.local_configuration, read.dynamic_configuration):
        print(f"warning: {file}: {warning}", file=sys.stderr)


def _require_registration() -> None:
    from patroni import dcs

    if "patroni.dcs.tenure" not in dcs.dcs_modules():
        sys.exit("error: Tenure is not registered with Patroni; run tenure-patroni register")


def _require_patroni() -> None:
    try:
        from patroni.version import __version__ as version
    except ImportError:
        sys.exit(f"error: {sys.executable} has no Patroni; install this package with its extra [patroni]")
    if int(version.split(".")[0]) < 4:
        sys.exit(
            f"error: Patroni {version} is too old for Tenure, which needs version 4. Debian 12 has only version 3; "
            "install a newer one from apt.postgresql.org, or with this package's extra [patroni]"
        )


def _seconds(text: str) -> int:
    if not text.isdecimal() or int(text) == 0:
        raise argparse.ArgumentTypeError("specify a whole number of seconds, such as 30")
    return int(text)


def main() -> None:
    """Runs the command that the arguments name."""
    parser = argparse.ArgumentParser(prog="tenure-patroni", description="Set up Tenure as Patroni's store")
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("register", help="register Tenure with the Patroni in this Python environment")
    commands.add_parser("validate", help="check a file, instead of patroni --validate-config").add_argument("file")
    copying = commands.add_parser("copy", help="copy the records of a paused cluster from its old store to Tenure")
    copying.add_argument("old_file", help="a Patroni configuration with the old store")
    copying.add_argument("new_file", help="the same configuration with a tenure section")
    copying.add_argument("--overwrite", action="store_true", help="replace records that differ, unless a node leads")
    copying.add_argument("--timeout", type=_seconds, default=30, help="seconds to wait for each store (default: 30)")
    args = parser.parse_args()
    _require_patroni()
    if args.command == "register":
        register()
    elif args.command == "validate":
        validate(args.file)
    else:
        _require_registration()
        # It imports Patroni, which may be missing.
        from ._copy import copy

        copy(args.old_file, args.new_file, overwrite=args.overwrite, seconds=args.timeout)
