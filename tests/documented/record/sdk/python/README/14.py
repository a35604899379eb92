from apscheduler.schedulers.background import BackgroundScheduler
from tenure.integrations.apscheduler import TenureExecutor

scheduler = BackgroundScheduler(executors={"default": TenureExecutor("shop")})
scheduler.add_job(lambda: print("once"), "interval", minutes=30, id="invoices")
scheduler.start()
