"""The commands of docs/postgresql.md give three nodes on three replicas, and a killed primary is followed."""

import re

from lab import AS_POSTGRES, FILES, ROOT, blocks, run


def test_a_killed_primary_is_followed():
    # test_move.py runs the last block.
    install, begin, fail_over, _ = blocks("postgresql.md", "sh")
    folder = FILES / "guide"
    run("install", "-d", "-o", "postgres", folder)
    run("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", "/opt")
    run("bash", "-ec", install, cwd=ROOT)

    env = {"PATH": "/run/lab/bin:/usr/bin", "HOME": str(folder), "TMPDIR": str(folder)}
    all_stream = """timeout 180 sh -c 'until [ $(patronictl -c pg1.yml list | grep -c streaming) = 2 ]
        do sleep 1; done'\n"""
    output = run(*AS_POSTGRES, "bash", "-ec", begin + all_stream + fail_over, cwd=folder, env=env)
    rows, history = output.split("(2 rows)")
    assert "Sync Standby" in rows and rows.split()[-2:] == ["before", "after"], output
    assert len(set(re.findall(r"pg\d", history))) >= 2 and "expired" in history.lower(), output
