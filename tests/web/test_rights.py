"""The HTTP API and the console obey the policy."""

import os
import re
import subprocess
from html import unescape

import pytest
from api import TIMEOUT, encoded, events, path
from guarded import OPERATOR_POLICY, POLICY
from playwright.sync_api import expect
from waiting import until
from workers import attend

STREAM = {"Accept": "text/event-stream"}


def test_the_api_needs_credentials(guarded):
    nobody, lease = guarded.client(None), path("builds/any")
    assert nobody.send("GET", lease).refusal == (401, "CREDENTIALS_MISSING")
    assert nobody.send("GET", lease, headers={"Authorization": "Bearer wrong"}).refusal == (401, "CREDENTIALS_INVALID")


def test_a_revoke_needs_its_right_and_is_audited(guarded):
    ci, revoke = guarded.client("ci"), path("builds/stuck") + "/revoke"
    token = ci.acquire("builds/stuck", "runner")
    assert ci.send("POST", revoke).refusal == (403, "RIGHT_MISSING")
    assert "renewed" in ci.renew(token)
    guarded.client("alice").call("POST", revoke)
    assert ci.renew(token)["lost"]["reason"] == "REVOKED"
    guarded.wait_for_audit(verb="revoke", name="stuck", principal="user:ci", allowed=False)
    guarded.wait_for_audit(verb="revoke", name="stuck", principal="user:alice", allowed=True, token=int(token))


def test_data_beyond_the_quota_is_refused_while_the_renewal_succeeds(guarded):
    ci = guarded.client("ci")
    token = ci.acquire("small/data", "runner")
    until(lambda: "dataError" not in ci.renew(token, holderData=encoded("fits"))["renewed"])
    assert ci.renew(token, holderData=encoded("x" * 1000))["renewed"]["dataError"]["reason"] == "QUOTA_EXCEEDED"
    assert ci.lease("small/data")["holderData"] == encoded("fits")


def test_metrics_name_the_jobs_that_their_reader_may_list(guarded):
    for key in "builds/late", "secrets/late":
        attend(guarded.client("alice"), key, "runner", "@hourly", 1000)
    scraper = '[[role]]\nname = "scraper"\nallow = [{ cluster = ["metrics"] }]\n'
    guarded.set_policy(f'{POLICY}\n{scraper}[[grant]]\nrole = "scraper"\nto = ["user:ci"]\n')

    def named(user):
        text = guarded.client(user, "http").send("GET", "/metrics").text
        return set(re.findall(r'tenure_job_trouble.namespace="(\w*)",name="(?:late)?",state="overdue"', text))

    try:
        until(lambda: named("alice") == {"builds", "secrets"} and named("ci") == {"builds", ""})
    finally:
        guarded.set_policy(POLICY)
    until(lambda: guarded.client("ci", "http").send("GET", "/metrics").status == 403)
    for key in "builds/late", "secrets/late":
        guarded.client("alice").call("DELETE", path(key))


@pytest.mark.parametrize(("user", "status"), [(None, 401), ("ci", 403)])
def test_pages_and_streams_show_nothing_without_the_right(guarded, user, status):
    key = f"nodes/node-{status}"
    token = guarded.client("alice").acquire(key, "secret-holder", labels={"tenure.dev/kind": "election"})
    screens = ["leases", "elections", "heartbeats", f"leases/{key}"]
    screens.append(f"leases/{key}/revoke?token={token}")
    others = {"heartbeats": key, "cluster": "voter", "overview?namespace=nodes": "voters"}
    others |= {"shards": "No group matches", "jobs": "No job matches", "schedules": "No job matches"}
    for screen, secret in {**dict.fromkeys(screens, "secret-holder"), **others}.items():
        # Alice looks first, so the replica has the rendered screen in its cache.
        until(lambda: secret in guarded.client("alice", "http").send("GET", f"/ui/{screen}").text)
        for headers in ({}, STREAM):
            with guarded.client(user, "http").open("GET", f"/ui/{screen}", headers=headers) as response:
                assert response.status == status, screen
                assert secret not in response.read().decode(), screen


def test_a_token_signs_in_and_shows_only_what_it_allows(guarded, new_page):
    alice, console, key = guarded.client("alice"), guarded.client("ci", "http"), "builds/shared"
    for holder in ("secret-holder", "previous"):
        alice.release(key, alice.acquire(key, holder))
    token = alice.acquire(key, "present")

    page = new_page(console.url, ignore_https_errors=True)
    for attempt, text in (("wrong", "token"), (guarded.token, "present")):
        page.goto(f"/ui/leases/{key}")
        page.get_by_label("Token").fill(attempt)
        page.get_by_role("button", name="Sign in").click()
        expect(page.locator(".problem, #parts")).to_contain_text(text)
    [cookie] = page.context.cookies()
    assert cookie["httpOnly"] and cookie["secure"]
    with console.open("GET", f"/ui/leases/{key}", headers=STREAM) as response:
        event = next(event["data"] for event in events(response) if "present" in event["data"])
    for html in (page.content(), event):
        assert "secret-holder" not in html and "Revoke" not in html and "Ask to yield" not in html

    form = "name=shared&holder_is_dead=on"
    for verb, status in (("revoke", 403), ("yield", 403), ("release", 409)):
        answer = console.send("POST", f"/ui/leases/{key}/{verb}?token={token}", form, {"Origin": console.url})
        assert answer.status == status
    assert "renewed" in alice.renew(token)
    page.get_by_role("button", name="Sign out").click()
    expect(page.locator("h1")).to_have_text("Sign in")


def test_the_overview_shows_only_what_its_viewer_may_see(guarded, new_page):
    alice, screen = guarded.client("alice"), "/ui/overview?namespace=builds"
    alice.acquire("builds/watched", "watched-holder")
    alice.acquire("undisclosed/job", "other-holder")
    secrets = ("watched-holder", "voters", "undisclosed")
    until(lambda: all(secret in guarded.client("alice", "http").send("GET", screen).text for secret in secrets))

    console = guarded.client("ci", "http")
    page = new_page(console.url, ignore_https_errors=True)
    page.goto("/ui")
    page.get_by_label("Token").fill(guarded.token)
    page.get_by_role("button", name="Sign in").click()
    expect(page).to_have_url(screen)
    expect(page.locator(".panel")).to_have_count(8)
    expect(page.locator(".reasons")).to_be_hidden()
    with console.open("GET", screen, headers=STREAM) as response:
        event = next(event["data"] for event in events(response) if "Contended" in event["data"])
    assert not [secret for secret in (*secrets, "all namespaces") if secret in page.content() + event]
    with console.open("GET", "/ui", headers=STREAM) as response:
        assert response.status == 403


def test_a_client_certificate_signs_in(guarded, new_page):
    origin, files = guarded.client(None, "http").url, guarded.secrets
    certificate = {"origin": origin, "certPath": files / "user-alice.pem", "keyPath": files / "user-alice.key"}
    page = new_page(origin, ignore_https_errors=True, client_certificates=[certificate])
    page.goto("/ui/cluster")
    expect(page.locator("header")).to_contain_text("user:alice")
    expect(page.locator("main")).to_contain_text("client port: expires in")


def test_a_stream_ends_when_its_right_is_taken_away(guarded):
    console, screen = guarded.client("ci", "http"), "/ui/leases?namespace=builds"
    try:
        with console.open("GET", screen, headers=STREAM) as response:
            assert response.status == 200
            guarded.set_policy(OPERATOR_POLICY)
            until(lambda: console.send("GET", screen).status == 403)
            guarded.client("alice").acquire("builds/later", "later-holder")
            assert not any("later-holder" in event["data"] for event in events(response))
    finally:
        guarded.set_policy(POLICY)
        until(lambda: console.send("GET", screen).status == 200)


def test_a_sublease_has_the_rights_of_its_lease(guarded):
    console, alice = guarded.client("ci", "http"), guarded.client("alice")
    for name in ("open", "closed"):
        alice.acquire(f"named/{name}", "reader", share={})
    rule = '{ namespaces = ["named"], names = ["open"], verbs = ["get", "revoke"] }, '
    try:
        guarded.set_policy(POLICY.replace('{ namespaces = ["builds"', rule + '{ namespaces = ["builds"'))
        until(lambda: console.send("GET", "/ui/leases/named/open:0").status == 200)
        assert console.send("GET", "/ui/leases/named/closed:0").status == 403
        for name, status in (("open:0", 303), ("closed:0", 403)):
            target = f"/ui/leases/named/{name}/yield?token={alice.lease(f'named/{name}')['token']}"
            assert console.send("POST", target, f"name={name}", {"Origin": console.url}).status == status
            assert ("yieldIn" in alice.lease(f"named/{name}")) == (status == 303)
    finally:
        guarded.set_policy(POLICY)


@pytest.mark.parametrize("user", ["alice", "ci"])
def test_the_copied_curl_command_has_the_credentials_of_the_command_line(guarded, user):
    guarded.client("alice").acquire(f"builds/copied-{user}", "runner")
    page = guarded.client(user, "http").send("GET", f"/ui/leases/builds/copied-{user}").text
    [command] = re.findall(r'data-copy="(curl [^"]*)"', page)
    files = {"CA": "ca.pem", "CERT": "user-alice.pem", "KEY": "user-alice.key", "TOKEN_FILE": "token"}
    env = {**os.environ, **{f"TENURE_{name}": str(guarded.secrets / file) for name, file in files.items()}}
    output = subprocess.check_output(f"{unescape(command)} -f --retry 5", shell=True, env=env, timeout=TIMEOUT)
    assert b"runner" in output
