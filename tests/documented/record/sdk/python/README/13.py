import tenure

client = tenure.Client(namespace="shop")

created = client.put("checkout", labels={"app": "web"})
leases = client.list(selector="app=web")
client.put("checkout", annotations={"owner": "payments"}, if_revision=created.revision)

with client.watch(after_revision=leases.revision) as events:
    assert next(events).type == "UPDATED"

assert not client.get("checkout", queue=True).held
assert client.history("checkout") == []
assert client.delete("checkout")
