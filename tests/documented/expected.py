"""What each recorded file must do. Besides, every command line that any of them has is parsed."""

from programs import CTRL_C, Program

ELECTION = Program("scheduler", "working with token", CTRL_C)
LOCK = Program("nightly-report", "the work is done")
ONCE = Program("daily-report", "reporting with token")
SEMAPHORE = Program("gpus", "working on GPU 0", "yield gpus:0 --drain 1m --no-wait")
REPORT = Program("report", "step 3 with token")
SHARING = Program("gpus", "stepping down within")
JOBS = Program("hourly-report", "shard 3 has drained")

PROGRAMS = {
    "README/3.rs": ELECTION,
    "client/README/3.rs": Program("nightly-report", "done"),
    "client/examples/fencing.rs": Program("report", "says: by the second"),
    "client/examples/fencing_sqlite.rs": Program("report", "says: by the second"),
    "client/examples/heartbeat.rs": Program(says="beating with token", stop=CTRL_C),
    "client/examples/leader_election.rs": Program("example", "leading with token", CTRL_C),
    "client/examples/lock.rs": LOCK,
    "client/examples/nodes.rs": Program(says="revision", stop=CTRL_C),
    "client/examples/once.rs": ONCE,
    "client/examples/scheduler.rs": ELECTION,
    "client/examples/semaphore.rs": SEMAPHORE,
    "client/examples/shards.rs": Program("mail", "working on shard 7", CTRL_C),
    "docs/reference/older-election-calls/1.rs": Program("example", "leading with token", CTRL_C),
    "docs/testing/3.rs": Program(says="1 passed"),
    "examples/service/src/main.rs": Program(
        "reporter", "listening on", CTRL_C, uses=("examples/service/src/http.rs", "examples/service/src/report.rs")
    ),
    "docs/examples/grpcio/holder.py": Program("report", "working with token", CTRL_C),
    "docs/examples/python/election.py": ELECTION,
    "docs/examples/python/heartbeat.py": Program("node-1", "beating", CTRL_C),
    "docs/examples/python/lock.py": LOCK,
    "docs/examples/python/once.py": ONCE,
    "docs/examples/python/semaphore.py": SEMAPHORE,
    "docs/examples/python/shards.py": Program("inbox", "working on shard 3", CTRL_C),
    "docs/examples/python/testing/test_failover.py": Program(says="2 passed"),
    "docs/sdks/1.py": ELECTION,
    "sdk/python/README/2.py": Program("reporter", "no longer the leader"),
    "sdk/python/README/3.py": ELECTION,
    "sdk/python/README/4.py": Program("cleanup"),
    "sdk/python/README/5.py": Program("account"),
    "sdk/python/README/6.py": Program("schema"),
    "sdk/python/README/7.py": Program("account-3"),
    "sdk/python/README/8.py": Program("primary", "seconds to finish"),
    "sdk/python/README/9.py": Program("import", "REVOKED"),
    "sdk/python/README/10.py": Program("node-1"),
    # It may leave before it gets a shard.
    "sdk/python/README/11.py": Program("mail"),
    "sdk/python/README/12.py": Program("report", "reporting with token"),
    # It asserts on every result, and deletes its lease.
    "sdk/python/README/13.py": Program(),
    "sdk/python/README/14.py": Program(
        "shop.invoices",
        "once",
        ending="""
import datetime, threading, apscheduler.events
has_run = threading.Event()
scheduler.add_listener(lambda _: has_run.set(), apscheduler.events.EVENT_JOB_EXECUTED)
scheduler.modify_job("invoices", next_run_time=datetime.datetime.now(), misfire_grace_time=None)
has_run.wait()
scheduler.shutdown()
""",
    ),
    "sdk/python/README/15.py": Program(
        "shop.invoices",
        ending="""
import time, celery.beat
app.conf.broker_url, app.conf.beat_schedule["invoices"]["schedule"] = "memory://", 1
scheduler = celery.beat.Service(app, scheduler_cls=app.conf.beat_scheduler).scheduler
while not scheduler.schedule["invoices"].total_run_count:
    time.sleep(scheduler.tick())
scheduler.close()
""",
    ),
    "sdk/python/README/16.py": Program(
        says="once",
        ending="""
import django.conf
django.conf.settings.configure()
django.setup()
Command().run_from_argv(["manage.py", "work", "--wait-for-lease", "--ignore-min-interval"])
""",
    ),
    "sdk/python/README/17.py": Program(
        "poller", "Uvicorn running", CTRL_C, ending="import uvicorn\nuvicorn.run(app, port=0)\n"
    ),
    "sdk/python/README/18.py": Program("tooz.lock.volume-1"),
    "docs/examples/go/election/main.go": ELECTION,
    "docs/examples/go/heartbeat/main.go": Program("node-1", "beating", CTRL_C),
    "docs/examples/go/lock/main.go": LOCK,
    "docs/examples/go/once/main.go": ONCE,
    "docs/examples/go/semaphore/main.go": SEMAPHORE,
    "docs/examples/go/shards/main.go": Program("inbox", "working on shard 3", CTRL_C),
    "docs/sdks/2.go": ELECTION,
    "sdk/go/README/3.go": Program(says="PASS", uses=("docs/sdks/2.go",)),
    "sdk/go/README/4.go": Program("node-1", "node-1 is Ready"),
    "sdk/go/README/5.go": REPORT,
    "sdk/go/README/6.go": SHARING,
    "sdk/go/README/7.go": JOBS,
    "docs/sdks/3.js": ELECTION,
    "sdk/js/README/2.js": Program("reporter", "no longer the leader"),
    "sdk/js/README/3.js": Program(says="failed over"),
    "sdk/js/README/4.js": Program("node-1", "node-1 READY"),
    "sdk/js/README/5.js": REPORT,
    "sdk/js/README/6.js": SHARING,
    "sdk/js/README/7.js": JOBS,
    "docs/sdks/4.java": ELECTION,
    "sdk/java/README/3.java": Program("background", "working with token", CTRL_C),
    "sdk/java/README/4.java": Program(says="the failover works"),
    "sdk/java/README/5.java": Program("node-1", "node-1 is READY"),
    "sdk/java/README/6.java": REPORT,
    "sdk/java/README/7.java": SHARING,
    "sdk/java/README/8.java": JOBS,
}

# This code is only compiled or type-checked. It has no main function, or needs a database or certificates.
FRAGMENTS = [
    "client/README/4.rs",
    "client/README/5.rs",
    "docs/fencing/3.rs",
    "docs/leader-election/3.rs",
    "docs/leader-election/4.rs",
    "docs/locks-and-cron/4.rs",
    "docs/reference/older-election-calls/2.rs",
    "examples/service/tests/service.rs",
    "tests/postgresql/examples/fenced.go",
    "tests/postgresql/examples/fenced.py",
]


def blocks(page: str, *numbers: int) -> list[str]:
    return [f"docs/{page}/{number}.console" for number in numbers]


SESSIONS = {
    "quick-start": blocks("quick-start", 4, 5, 6, 7, 8, 9, 10),
    "locks": [
        *blocks("cli", 1),
        *blocks("concepts", 1, 2),
        *blocks("locks-and-cron", 1, 2, 5),
        "docs/migrating/1.sh",
        *blocks("sharing", 1, 2, 3, 6),
    ],
    "elections": [
        "$ tenure acquire api-leader --holder web-1 --duration 10s",
        *blocks("leader-election", 2),
        *blocks("sharing", 4, 5),
        "docs/guard/1.sh",
    ],
    "heartbeats": [*blocks("heartbeats", 1, 2, 3, 4), *blocks("operations", 4)],
    "jobs": [*blocks("cron", 1, 4, 2, 7), "$ tenure shards mail --count 8 -- ./consume", *blocks("shards", 2, 3, 4)],
    "http": [*blocks("http", 1), "docs/http/2.sh", "docs/sharing/7.sh", *blocks("errors", 1)],
    "tutorial": ['$ call() { grpcurl -plaintext "$@"; }', *blocks("tutorial", 3, 4, 5, 6, 7, 8)],
    "grpc": blocks("grpc", 1, 3, 4, 5, 6, 7, 8, 9, 10, 13),
}

CONFIGURATIONS = [
    "cluster-configs/node-1.toml",
    "docs/console/2.toml",
    "docs/kubernetes-cluster/3.sh",
    "docs/kubernetes-cluster/4.toml",
    "docs/kubernetes-cluster/19.toml",
    "docs/operations/1.toml",
    "docs/operations/disaster-recovery/1.sh",
    "docs/operations/install/4.sh",
    "docs/reference/authentication/1.toml",
    "docs/reference/server-limits/1.toml",
    "docs/security/4.toml",
    "docs/security/5.toml",
    "docs/security/7.toml",
    "packaging/patroni/policy.toml",
]
MANIFESTS = ["docs/cli/3.yaml", "docs/kubernetes-leases.yaml", "docs/lease.yaml"]
HELM_VALUES = ["packaging/helm/tenure/values.yaml"]

# The prose names these flags of other programs.
FOREIGN_FLAGS = {
    "--api-versions",
    "--cacert",
    "--clean",
    "--data-only",
    "--disable-triggers",
    "--ignore-min-interval",
    "--no-hooks",
    "--overwrite",
    "--release",
    "--reuse-values",
    "--runtime-config",
    "--server-side",
    "--set",
    "--wait-for-lease",
    "--workers",
}

# The files that nothing checks, by the reason.
UNCHECKED = {
    "It builds or installs Tenure from a checkout.": """
        README/1.console README/4.console client/README/1.toml docs/example-service/1.console
        docs/example-service/2.console docs/performance/1.console docs/postgresql/1.sh docs/quick-start/1.console
        docs/quick-start/2.console docs/reference/building/1.console docs/testing/1.console docs/testing/2.toml
        sdk/go/README/1.console sdk/java/README/1.sh
    """,
    "It needs Docker. The step compose-upgrade starts the release's Compose cluster.": """
        README/2.console docs/example-service/3.console docs/guard/3.console docs/operations/containers/3.yaml
        docs/operations/containers/4.console docs/operations/containers/5.console docs/tutorial/1.console
        docs/tutorial/9.console docs/tutorial/11.console docs/tutorial/12.console docs/tutorial/13.console
        docs/tutorial/14.console docs/tutorial/15.console docs/tutorial/16.console docs/tutorial/17.console
    """,
    "It only calls or configures other programs, such as ssh, systemd, kubectl or a proxy.": """
        docs/address/2.console docs/grpc/12.py docs/guard/2.sh docs/kubernetes-cluster/1.sh
        docs/kubernetes-cluster/9.sh docs/kubernetes-cluster/11.sh docs/kubernetes-cluster/13.sh
        docs/kubernetes-cluster/17.sh docs/kubernetes-cluster/18.sh docs/operations/certificates/1.sh
        docs/operations/disaster-recovery/3.sh docs/operations/disaster-recovery/6.sh docs/operations/helm/5.console
        docs/operations/helm/12.yaml docs/operations/install/1.sh docs/operations/install/3.sh
        docs/operations/install/5.sh docs/operations/monitoring/2.yaml docs/operations/proxies/1.haproxy
        docs/operations/proxies/3.haproxy docs/operations/proxies/4.nginx docs/operations/proxies/5.nginx
        docs/quick-start/11.console docs/quick-start/12.console docs/security/6.yaml docs/security/9.sh
    """,
    "It depends only on the protos, which `buf breaking` checks.": """
        docs/examples/grpcio/service-config.json docs/grpc/2.sh docs/grpc/14.sh docs/grpc/15.sh docs/grpc/16.sh
        docs/grpc/17.sh docs/tutorial/2.console
    """,
    "It needs a database. The step postgresql uses the release's fencing SQL and Patroni module.": """
        docs/fence-postgresql/5.py docs/fence-postgresql/6.go docs/fence-postgresql/7.go docs/fencing/1.sql
        docs/reference/patroni/1.yaml docs/reference/postgresql-fencing/1.sql
    """,
    "It is output, and the page shows no command for it.": """
        docs/agents/3.json docs/agents/4.json docs/http/3.json docs/security/8.json
    """,
}
