"""The Python counterpart of work in worker_test.go."""

import itertools
import os
import signal
import threading
import time

import flotilla


def handle(message):
    endless = message.text == "long" and not os.environ.get("LAST")
    for step in itertools.count() if endless else range(3):
        if message.cancelled:
            return
        message.report_progress(str(step))
        os.write(1, message.body + b"\n")
        time.sleep(0.03)
    message.set_result("whole")


stop = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stop.set())
with flotilla.Client() as client, client.queue("jobs").consume(handle, grace=0.01):
    while not stop.is_set():
        time.sleep(0.01)
