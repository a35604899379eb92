import threading
import tenure

election = tenure.Client().election("reporter", data="10.0.0.1:80")


def work(term):
    assert election.is_leader and election.leader().holder == election.holder  # Only leader() asks the cluster.
    print(election.status())  # The state, token, remaining time, number of terms and last error.
    election.check_health()  # For a liveness probe: raises StuckLeader if work outlives its lease.


election.run_until(
    threading.Event(),
    work,
    on_stopped=lambda: print("no longer the leader"),
    on_new_leader=lambda leader: print(leader.holder, "leads"),
    health_check=lambda: True,  # Return False or raise, and this process steps down.
    health_check_interval=1,
    health_check_timeout=5,
    health_check_failures=1,
)
