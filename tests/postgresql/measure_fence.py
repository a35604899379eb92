"""Measures the fence with pgbench: measure_fence.py PAIRS. bench/postgresql.sh runs it."""

import os
import re
import statistics
import sys

from cluster import FAILOVERS, Cluster
from database import late_rows, protect, sql, start_database
from lab import run

TABLES = [f"--table=pgbench_{name}" for name in ("accounts", "branches", "tellers", "history")]


def rate(fenced: bool) -> float:
    sql("DROP SCHEMA IF EXISTS tenure CASCADE")
    if fenced:
        protect("bench", *TABLES)
        sql("CALL tenure.begin_hold('default/bench', 1838470498952221)")
    report = run("env", "PGOPTIONS=-c tenure.token=1838470498952221", "pgbench", "-n", "-c", "8", "-T", "3")
    return float(re.search(r"tps = ([\d.]+)", report)[1])


def main(pairs: int) -> None:
    start_database()
    with Cluster(FAILOVERS) as cluster:
        os.environ.update(cluster.env)
        for fenced in (True, False):
            late, rows = late_rows(10, fenced)
            print(f"{'with' if fenced else 'without'} the fence: {late} of {rows} rows are late, in 10 take-overs")
    run("pgbench", "-i", "-s", "10")
    rate(False)
    rates = [{fenced: rate(fenced) for fenced in (pair % 2 == 0, pair % 2 == 1)} for pair in range(pairs)]
    low, median, high = statistics.quantiles(pair[True] / pair[False] for pair in rates)
    print(f"without the fence: {statistics.median(pair[False] for pair in rates):.0f} transactions a second")
    print(f"with it: {median:.3f} of that as the median of {pairs} pairs, with the quartiles {low:.3f} and {high:.3f}")


if __name__ == "__main__":
    main(int(sys.argv[1]))
