"""Runs the unchanged suite from the wheel of tooz against the replicas in TENURE_URLS."""

import faulthandler
import os
import sys
import unittest

TESTS = 98
MAX_SKIPPED = 2
# The seconds after which the run ends. Some of the tests loop for ever if an event does not come.
TIMEOUT = 600

if __name__ == "__main__":
    faulthandler.dump_traceback_later(TIMEOUT, exit=True)
    os.environ["TOOZ_TEST_URL"] = "tenure://" + os.environ["TENURE_URLS"].replace("http://", "")
    suite = unittest.TestLoader().loadTestsFromNames(["tooz.tests.test_coordination", "tooz.tests.test_partitioner"])
    result = unittest.TextTestRunner().run(suite)
    for test, reason in result.skipped:
        print(f"{test.id()} is skipped: {reason}")
    if not result.wasSuccessful() or result.testsRun != TESTS or len(result.skipped) > MAX_SKIPPED:
        sys.exit(f"The suite must run {TESTS} tests, fail none and skip at most {MAX_SKIPPED}.")
