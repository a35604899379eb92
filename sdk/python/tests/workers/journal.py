"""The files in which workers tell a test what they do."""

import os

CLIENT = {"namespace": os.environ["NAMESPACE"]}


def note(kind, value=0):
    with open(kind, "a") as file:
        file.write(f"{os.getpid()} {value}\n")
