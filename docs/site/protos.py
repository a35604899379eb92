"""Makes the reference of the gRPC API from the protos, with sabledocs and a template that writes Markdown."""

import re
import shutil

from places import DOCS, ROOT, WORK, output

PROTOS = ROOT / "proto/proto"
FILES = [PROTOS / f"tenure/v1/{name}.proto" for name in ("lease", "cluster", "access")]
TEMPLATE = "grpc-reference.jinja"
SETTINGS = """
member-ordering = "preserve"
enable-lunr-search = false
extra-template-path = "templates"
extra-template-suffix = ".jinja"
"""


def reference() -> str:
    """Returns the services, messages and enums of the package tenure.v1."""
    folder, programs = WORK / "grpc", WORK / "venv/bin"
    shutil.rmtree(folder, ignore_errors=True)
    (folder / "templates").mkdir(parents=True)
    shutil.copy(DOCS / "site" / TEMPLATE, folder / "templates")
    (folder / "sabledocs.toml").write_text(SETTINGS)

    # The model of sabledocs does not say which messages are streamed.
    streamed = [name for file in FILES for name in re.findall(r"\(stream (\w+)\)", file.read_text())]
    (folder / "templates/streamed.txt").write_text(" ".join(streamed))

    options = [f"--proto_path={PROTOS}", "--include_source_info", "--descriptor_set_out=descriptor.pb"]
    output(programs / "python", "-m", "grpc_tools.protoc", *options, *FILES, cwd=folder)
    output(programs / "sabledocs", cwd=folder)
    return (folder / "sabledocs_output" / TEMPLATE).read_text().strip() + "\n"
