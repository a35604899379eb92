import tenure

client = tenure.Client()

with client.heartbeat("node-1", labels={"zone": "a"}):
    assert [node.condition for node in client.nodes(selector="zone=a").view()] == ["READY"]

web = client.members("web")
with web.member("web-1", data="10.0.0.1:80"):
    assert web.view() == {"web-1": b"10.0.0.1:80"}
