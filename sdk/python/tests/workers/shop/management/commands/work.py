import sys
import time

from journal import note

from tenure.integrations.django import SingletonCommand


class Command(SingletonCommand):
    lease_name = "work"
    lease_duration = 4
    min_interval = 600 if "--short" in sys.argv else 0

    def add_arguments(self, parser):
        parser.add_argument("--short", action="store_true")
        note("ready")

    def handle(self, short, **_):
        note("start", self.lease.token)
        while not short:
            note("run", self.lease.token)
            time.sleep(0.1)
