import tenure

client = tenure.Client()

with client.lease("gpus", limit=8, weight=2) as gpu:
    assert gpu.number < 8
    assert [held.weight for held in client.list(subleases_of="gpus") if held.held] == [2]

with client.lease("schema", shared=True), client.lease("schema", shared=True):
    assert client.lease("schema").acquire(blocking=False) is None
