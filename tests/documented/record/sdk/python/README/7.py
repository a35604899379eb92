import tenure

client = tenure.Client()

if leases := client.acquire_all([client.lease("account-7"), client.lease("account-3")], timeout=10):
    with leases[0] as source, leases[1] as target:
        print(source.token, target.token)
