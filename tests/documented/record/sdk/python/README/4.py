import tenure

client = tenure.Client()
lock = client.lease(tenure.safe_name("exports/May.csv"), on_queued=lambda position, _: print("position", position))

if lease := lock.acquire(timeout=5):
    lease.on_lost(lambda: print("stop working"))
    lease.publish("10.0.0.1:80")  # Others see new data under the same token.
    lease.check()  # This raises LeaseLost unless the lease is valid now.
    lock.release()


@client.singleton("cleanup")  # A call returns None while the function runs elsewhere.
def cleanup():
    return tenure.current_lease().token


assert cleanup()
