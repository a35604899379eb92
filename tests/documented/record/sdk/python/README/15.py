from celery import Celery

app = Celery("shop")
app.conf.beat_scheduler = "tenure"
app.conf.beat_schedule = {"invoices": {"task": "shop.invoices", "schedule": 1800}}
