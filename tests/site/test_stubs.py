"""The stubs of docs/grpc.md compile with the stock libraries of gRPC, which `.ci/run stubs` installs."""

import sys
from pathlib import Path

from places import ROOT, output
from stubs import generate

PROTOS = sorted(file.stem for file in (ROOT / "proto/proto/tenure/v1").glob("*.proto"))
JARS = "protobuf proto-google-common-protos grpc-api grpc-protobuf grpc-stub guava geronimo-annotation-1.3-spec"


def test_python_stubs_can_be_imported(tmp_path: Path) -> None:
    modules = ", ".join(f"{name}_pb2_grpc" for name in PROTOS)
    program = f"from tenure.v1 import {modules}; print(lease_pb2_grpc.LeaseServiceStub)"
    assert "LeaseServiceStub" in output(sys.executable, "-c", program, cwd=generate("python", tmp_path))


def test_java_stubs_compile(tmp_path: Path) -> None:
    stubs = generate("java", tmp_path)
    libraries = ":".join(f"/usr/share/java/{name}.jar" for name in JARS.split())
    output("javac", "-J-XX:TieredStopAtLevel=1", "-encoding", "UTF-8", "-cp", libraries, *stubs.rglob("*.java"))
    assert list(stubs.rglob("LeaseServiceGrpc.class"))


def test_cpp_stubs_compile(tmp_path: Path) -> None:
    stubs = generate("cpp", tmp_path)
    sources = sorted(stubs.rglob("*.cc"))
    assert {f"{name}.grpc.pb.cc" for name in PROTOS} < {file.name for file in sources}
    output("g++", "-std=c++17", "-fsyntax-only", "-I", stubs, *sources)
