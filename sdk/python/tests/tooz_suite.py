"""Runs the unchanged suite from the wheel of tooz against the replicas in TENURE_URLS."""

import faulthandler
import io
import os
import sys
import unittest
from concurrent.futures import ProcessPoolExecutor

TESTS = 98
MAX_SKIPPED = 2
# The seconds after which the run ends. Some of the tests loop for ever if an event does not come.
TIMEOUT = 600
# The tests mostly wait, so they are dealt out to several processes.
PARTS = 4


def cases(suite):
    for test in suite:
        yield from cases(test) if isinstance(test, unittest.TestSuite) else [test]


def run_part(part):
    """Returns the numbers of the tests that have run, that were skipped and that have failed."""
    faulthandler.dump_traceback_later(TIMEOUT, exit=True)
    suite = unittest.TestLoader().loadTestsFromNames(["tooz.tests.test_coordination", "tooz.tests.test_partitioner"])
    report = io.StringIO()
    result = unittest.TextTestRunner(report).run(unittest.TestSuite(list(cases(suite))[part::PARTS]))
    failed = [test for test, _ in result.failures + result.errors] + result.unexpectedSuccesses
    lines = [f"{test.id()} is skipped: {reason}" for test, reason in result.skipped]
    lines += [f"FAILED {test.id()}" for test in failed]
    print(report.getvalue(), *lines, sep="\n", flush=True)
    return result.testsRun, len(result.skipped), len(failed)


if __name__ == "__main__":
    os.environ["TOOZ_TEST_URL"] = "tenure://" + os.environ["TENURE_URLS"].replace("http://", "")
    with ProcessPoolExecutor(PARTS) as pool:
        ran, skipped, failed = map(sum, zip(*pool.map(run_part, range(PARTS))))
    if failed or ran != TESTS or skipped > MAX_SKIPPED:
        sys.exit(f"The suite must run {TESTS} tests, fail none and skip at most {MAX_SKIPPED}.")
