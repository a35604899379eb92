"""The page of another site cannot use a cluster on loopback through the browser of its visitor."""

import shutil

import pytest
from api import TIMEOUT, Api, path
from drivers import LEASES, kube_path
from proxies import Nginx

KEY = "default/job"
# Returns the status of each request, which is 0 if the page may not see it.
SEND = """requests => Promise.all(requests.map(([url, options]) => fetch(url, options).then(({ status }) => status)))"""


@pytest.fixture(scope="module")
def visitor(cluster, browser):
    """A browser for which every name below .test is the address of the cluster, as a site can arrange for its own."""
    rules = [f"--host-resolver-rules=MAP *.test {cluster.host}", "--no-proxy-server"]
    with browser.browser_type.launch(executable_path=shutil.which("chromium"), args=rules) as visitor:
        yield visitor


def page_at(visitor, origin):
    """Returns a page of this origin. A site would serve its own, and only then change the address of its name."""
    page = visitor.new_page()
    page.goto(f"{origin}/healthz", timeout=TIMEOUT * 1000)
    return page


def port(cluster, name):
    return cluster.address(1, name).rpartition(":")[2]


def test_a_page_whose_name_points_at_the_cluster_can_neither_read_nor_write(cluster, api, visitor):
    token = api.acquire(KEY, "worker")
    disguise = {"headers": {"User-Agent": "curl/8", "Accept-Language": "", "X-Forwarded-For": "127.0.0.1"}}
    reads = ["/v1/cluster/backup", "/v1/leases", path(KEY), kube_path(KEY), LEASES.format("default") + "?watch=1"]
    requests = [[url, options] for url in reads for options in ({}, {**disguise, "referrerPolicy": "no-referrer"})]
    requests += [[url, {"method": "DELETE"}] for url in ("/v1/cluster/members/3", kube_path(KEY))]
    requests += [[f"{path(KEY)}/revoke", {"method": "POST"}]]
    page = page_at(visitor, f"http://page.test:{port(cluster, 'kube')}")
    assert page.evaluate(SEND, requests) == [403] * len(requests)
    assert "renewed" in api.renew(token) and len(api.call("GET", "/v1/cluster")["members"]) == 3


@pytest.mark.parametrize("called", ["address", "name"])
def test_a_page_of_another_origin_creates_no_lease(cluster, api, visitor, called):
    url = api.url if called == "address" else f"http://cluster.test:{port(cluster, 'kube')}"
    page = page_at(visitor, f"http://page.test:{port(cluster, 'http')}")
    # A body without a type needs no permission of the server.
    page.evaluate(
        """requests => Promise.all(requests.map(([url, body]) =>
            fetch(url, { method: "POST", mode: "no-cors", body: new Blob([JSON.stringify(body)]) }).catch(String)))""",
        [
            [url + LEASES.format("pages"), {"metadata": {"name": "a"}}],
            [f"{url}{path('pages/b')}/acquire", {"holder": "page", "duration": "600s"}],
        ],
    )
    assert api.call("GET", "/v1/namespaces/pages/leases").get("leases", []) == []
    assert api.send("POST", LEASES.format("programs"), {"metadata": {"name": called}}).status == 201


def test_addresses_proxies_and_programs_with_any_name_are_served(cluster, api, visitor):
    requests = [["/v1/leases", {}], [path("default/own"), {"method": "PUT"}], [LEASES.format("default"), {}]]
    with Nginx(cluster) as proxy:
        for origin in (api.url, f"http://leases.test:{proxy.HTTP_PORT}"):
            assert page_at(visitor, origin).evaluate(SEND, requests) == [200] * len(requests), origin
        assert Api(proxy.url).send("GET", "/v1/cluster/backup", headers={"Host": "leases.test"}).status == 200
    named = {"Host": f"leases.test:{port(cluster, 'kube')}"}
    for url, options in requests:
        assert api.send(options.get("method", "GET"), url, headers=named).status == 200
