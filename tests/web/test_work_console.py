"""A person sees in the console how jobs and shards go, and steers them."""

import re
import time

from api import TRANSIENT, Api, path
from playwright.sync_api import Page, expect
from test_fleet_console import HOUR, MARKUP, panel
from waiters import enqueue
from waiting import until
from workers import Group, attend, kill_group, make_run, miss_runs, stamp


def act(page: Page, label: str, name: str = "") -> None:
    """Answers the question of an action, again if a busy cluster is unavailable for a moment."""
    question = page.get_by_role("link", name=f"{label}…").get_attribute("href") or ""

    def is_answered() -> bool:
        page.goto(question)
        if name:
            page.get_by_label("to confirm").fill(name)
        with page.expect_navigation() as answer:
            page.get_by_role("button", name=label, exact=True).click()
        return answer.value.status not in TRANSIENT

    until(is_answered)


def expect_command(page: Page, beginning: str) -> None:
    expect(page.get_by_role("button", name="Copy as CLI")).to_have_attribute("data-copy", re.compile(f"^{beginning} "))


def test_failed_and_hung_runs_need_attention_and_healthy_work_does_not(api: Api, page: Page) -> None:
    now = int(time.time())
    for name, result in ("sound", {}), ("broken", {"failed": True, "code": 42, "message": MARKUP}):
        attend(api, f"told/{name}", f"runner{MARKUP}", f"@hourly{MARKUP}", now)
        make_run(api, f"told/{name}", "runner", now, HOUR, **result)
    attend(api, "told/hung", "runner", "@hourly", now - 2 * HOUR)
    api.acquire("told/hung", "runner", dueTime=stamp(now - 2 * HOUR), followsJob=True)
    api.acquire("told/election", "leader", labels={"tenure.dev/kind": "election"})
    enqueue(api, "told/election", "standby")

    page.goto("/ui/overview?namespace=told")
    expect(panel(page, "Failed runs")).to_contain_text(f"1 of 3 jobstold/brokenexit 42: {MARKUP}")
    expect(panel(page, "Overdue runs")).to_contain_text("1 of 3 jobstold/hungstill running")
    expect(panel(page, "Contended leases")).to_contain_text("No lock has waiters")
    expect(page.locator(".changes li a")).to_have_text(["told/election"])
    page.get_by_role("link", name="Failed runs").click()
    expect(page.locator("tbody a")).to_have_text(["told/broken"])
    expect(page.locator(".runs .failed")).to_contain_text(re.compile(r"exit 42: .*\d m?s$"))
    expect_command(page, "tenure jobs -n told")
    page.get_by_role("link", name="told/broken").click()
    expect(page.locator("#parts")).to_have_text(re.compile("^failing Next run"))
    expect(page.locator("tbody")).to_contain_text(f"failed releasedexit 42: {MARKUP}")
    assert page.locator("main img").count() == 0

    page.goto("/ui/leases?namespace=told")
    page.get_by_label("Kind").select_option("job")
    page.get_by_role("button", name="Filter").click()
    expect(page.locator("tbody .badge")).to_have_text(["failing", "overdue", "idle"])
    page.goto("/ui/leases?kind=cron")
    expect(page.locator(".problem")).to_contain_text("Kind must be one of")


def test_a_job_is_listed_before_its_first_run_and_can_be_steered(api: Api, page: Page) -> None:
    key, states = "steered/report", page.locator(".schedule .badge")
    attend(api, key, "runner", "30 2 * * *", int(time.time()) + HOUR)
    page.goto("/ui/schedules?namespace=steered")
    expect(page.locator("tbody")).to_contain_text("30 2 * * * UTCidle Next run")
    page.get_by_role("link", name=key).click()
    for label, words in ("Pause", ["paused"]), ("Resume", ["idle"]), ("Run now", ["idle", "run requested"]):
        act(page, label)
        expect(states).to_have_text(words)

    token = api.acquire(key, "runner", followsJob=True)
    page.goto(f"/ui/leases/{key}/cancel?token=0")
    expect(page.locator(".problem")).to_contain_text("The lease was acquired again")
    page.goto(f"/ui/leases/{key}")
    expect(page.locator(".runs .running")).to_contain_text("requested")
    expect(page.get_by_role("button", name="Delete…")).to_be_disabled()
    act(page, "Cancel the run", "wrong")
    expect(page.locator(".problem")).to_contain_text("does not match")
    page.get_by_role("link", name="Back").click()
    act(page, "Cancel the run", "report")
    expect(page.locator(".runs .failed")).to_contain_text("cancelled")
    assert "yieldIn" in api.renew(token)["renewed"]
    api.release(key, token)
    act(page, "Delete", "report")
    expect(page.locator(".empty")).to_contain_text("does not exist")


def test_a_missed_run_is_shown_until_it_is_acknowledged_and_a_backlog_can_be_skipped(api: Api, page: Page) -> None:
    key, states, due = "missed/report", page.locator(".schedule .badge"), int(time.time()) - 3 * HOUR
    attend(api, key, "runner", "@hourly", due)
    miss_runs(api, key, "runner", 2, HOUR)
    page.goto(f"/ui/leases/{key}")
    records = page.get_by_role("region", name="Missed and skipped runs")
    expect(records).to_contain_text("2no runner was available in time")
    act(page, "Skip the backlog")
    expect(records).to_contain_text("skipped by an operator")
    expect(page.locator(".schedule")).to_contain_text("ago, missed")
    act(page, "Acknowledge")
    expect(states).to_have_text(["idle"])


def test_failing_shards_and_dead_groups_are_shown_until_they_are_deleted(api: Api, page: Page) -> None:
    kill_group(api, "ailing/dead", 1)
    Group(api, "ailing/mail", 2, ["worker"]).fail(1, MARKUP)
    page.goto("/ui/overview?namespace=ailing")
    expect(panel(page, "Failing shards")).to_contain_text("ailing/mail1 of 2")
    page.get_by_role("link", name="Failing shards").click()
    expect_command(page, "tenure groups -n ailing")
    page.get_by_role("link", name="ailing/mail").click()
    expect(page.locator(".figures .badge")).to_have_text("failing")
    expect(page.locator(".numbers .failing")).to_have_text("1")
    expect(page.get_by_role("region", name="Failing shards")).to_contain_text(f"failed: {MARKUP}")
    expect(page.get_by_role("region", name="Latest shard moves")).to_contain_text(f"1released workerfailed: {MARKUP}")

    until(lambda: api.lease("ailing/dead")["state"] != "HELD")
    page.goto("/ui/overview?namespace=ailing")
    expect(panel(page, "Shards without a holder")).to_contain_text("ailing/dead1 of 1, no worker")
    page.goto("/ui/shards?namespace=ailing&state=incomplete")
    page.get_by_role("link", name="ailing/dead").click()
    act(page, "Delete", "dead")
    expect(page.locator(".empty")).to_contain_text("does not exist")
    assert api.send("GET", path("ailing/dead")).status == 404
