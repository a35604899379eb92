import tenure

client = tenure.Client()

with client.lease("primary", duration=6, priority=10, drain=20) as lease:
    client.request_yield("primary")  # An operator could do this.
    while lease.valid and not lease.yield_requested.wait(1):
        print("working")
    print("seconds to finish:", lease.yield_in)
