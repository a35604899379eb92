"""Paths and names, as programs in the lab see them."""

from pathlib import Path

from machine import HOME

# Outside the lab this is the checkout, and inside it is a copy.
PROJECT = Path(__file__).resolve().parents[3]
PACKAGE = Path(__file__).resolve().parent
PROJECT_COPY = HOME / "project"
BIN = HOME / "bin"
LOGS = HOME / "logs"
CHART_PATH = "packaging/helm/tenure"
CHART = PROJECT_COPY / CHART_PATH
PROGRAMS = ("tenure", "tenured")

REPOSITORY = "lab.invalid/tenure"
MANUAL_REPOSITORY = "registry.example.com/tenure"

PREVIOUS_VERSION, PREVIOUS_COMMIT = "0.1.6", "72014b4"
# The previous image also has this tag, to stand for a release from which no rolling upgrade starts.
TOO_OLD_TAG = "0.1.5"
PREVIOUS = HOME / "previous"
PREVIOUS_BIN = PREVIOUS / "bin"
PREVIOUS_CHART = PREVIOUS / CHART_PATH
# This file exists once the nodes have the image.
PREVIOUS_IMPORTED = HOME / "previous-imported"

NODES = ("node-1", "node-2", "node-3", "node-4")
# A taint keeps replicas off this node, so that its clients survive the loss of any replica's node.
CLIENT_NODE = "node-4"
