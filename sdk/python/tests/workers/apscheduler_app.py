from apscheduler.events import EVENT_JOB_EXECUTED
from apscheduler.schedulers.blocking import BlockingScheduler
from journal import CLIENT, note

import tenure
from tenure.integrations.apscheduler import TenureExecutor

executor = TenureExecutor("shop", tenure.Client(**CLIENT), duration=3)
scheduler = BlockingScheduler(executors={"default": executor}, timezone="UTC")
# This job has no lease, so only the record of its last run keeps the others from running it.
scheduler.add_job(lambda: None, "cron", second="*", id="run", max_instances=2)
scheduler.add_job(tenure.current_lease, "interval", seconds=1, id="interval")
scheduler.add_listener(lambda run: note(run.job_id, run.scheduled_run_time.timestamp()), EVENT_JOB_EXECUTED)
note("ready")
scheduler.start()
