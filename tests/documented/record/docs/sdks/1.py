import signal
import threading
import tenure


def work(term):
    while not term.cancelled.wait(0.5):
        print("working with token", term.token, flush=True)


shutdown = threading.Event()
for number in signal.SIGTERM, signal.SIGINT:
    signal.signal(number, lambda *_: shutdown.set())

with tenure.Client() as client:
    client.election("scheduler").run_until(shutdown, work)
