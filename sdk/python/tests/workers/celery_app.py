import time

from celery import Celery, signals
from journal import CLIENT, note

app = Celery("shop", broker="memory://")
app.conf.tenure_client = CLIENT
app.conf.beat_schedule = {"often": {"task": "run", "schedule": 1}, "rarely": {"task": "rarely", "schedule": 1800}}
signals.beat_init.connect(lambda **_: note("ready"), weak=False)
signals.after_task_publish.connect(lambda sender, **_: note(sender, time.time()), weak=False)
