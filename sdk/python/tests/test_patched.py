"""Programs that gevent or eventlet has patched."""

import pytest
from support import SDK, TIMEOUT, proxy

pytestmark = pytest.mark.frameworks


@pytest.mark.parametrize("when", ["before-import", "before-call", "after-call"])
@pytest.mark.parametrize("library", ["gevent", "eventlet"])
def test_a_patched_program_works_like_any_other(python, cluster, client, library, when):
    with proxy(cluster.urls[0], bytes) as url:
        program = python(SDK / "tests/workers/patched.py", library, when, LOCAL_PORT=url.rpartition(":")[2])
        assert program.wait(2 * TIMEOUT) == 0
    assert client.get("last").state == "FREE"
