from tooz import coordination

coordinator = coordination.get_coordinator("tenure:///openstack", b"host-1")
coordinator.start(start_heart=True)
with coordinator.get_lock(b"volume-1") as lock:
    print(lock.lease.token)
coordinator.stop()
