"""Makes every call for leases that the Python client of Kubernetes has: calls.py KUBECONFIG"""

import datetime
import sys

from kubernetes import client, config, dynamic, watch

config.load_kube_config(sys.argv[1])
api = client.CoordinationV1Api()


def refusal(call, *args):
    """Returns the status with which a call is refused."""
    try:
        call(*args)
    except client.ApiException as error:
        return error.status
    raise AssertionError(f"{call.__name__}{args} was not refused")


def lease(name):
    # The client sends a whole second without a fraction.
    now = datetime.datetime.now(datetime.timezone.utc).replace(microsecond=0)
    spec = client.V1LeaseSpec(holder_identity="a", lease_duration_seconds=600, renew_time=now)
    return client.V1Lease(metadata=client.V1ObjectMeta(name=name), spec=spec)


created = api.create_namespaced_lease("python", lease("one"))
assert refusal(api.create_namespaced_lease, "python", lease("one")) == 409
created.spec.renew_time += datetime.timedelta(seconds=1)
renewed = api.replace_namespaced_lease("one", "python", created)
assert renewed.spec.renew_time == created.spec.renew_time
assert refusal(api.replace_namespaced_lease, "one", "python", created) == 409
assert refusal(api.patch_namespaced_lease, "one", "python", {"spec": {"holderIdentity": "b"}}) == 409
api.patch_namespaced_lease("one", "python", {"metadata": {"labels": {"app": "web"}}})
api.create_namespaced_lease("python", lease("two"))

page = api.list_namespaced_lease("python", limit=1)
assert [item.metadata.name for item in page.items] == ["one"] and page.metadata.remaining_item_count == 1
assert [item.metadata.name for item in api.list_lease_for_all_namespaces(label_selector="app=web").items] == ["one"]
leases = dynamic.DynamicClient(client.ApiClient()).resources.get(api_version="coordination.k8s.io/v1", kind="Lease")
assert leases.get(name="two", namespace="python").spec.holderIdentity == "a"

api.delete_namespaced_lease("one", "python")
api.delete_collection_namespaced_lease("python")
assert refusal(api.read_namespaced_lease, "two", "python") == 404
events = watch.Watch().stream(api.list_namespaced_lease, "python", resource_version=renewed.metadata.resource_version)
seen = [(event["type"], event["object"].metadata.name) for _, event in zip(range(4), events)]
assert seen == [("MODIFIED", "one"), ("ADDED", "two"), ("DELETED", "one"), ("DELETED", "two")], seen
