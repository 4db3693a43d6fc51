"""Exercises all long-running client features. tests/soak runs it while injecting server failures.

It prints its state and progress for each line on stdin, and exits when stdin closes.
"""

import gc
import json
import sys
import threading
import time
import tracemalloc
from collections import Counter

import flotilla


def main(url, job_milliseconds):
    tracemalloc.start()
    guard = threading.Lock()
    done, stale = Counter(), []

    def handle(message):
        time.sleep(int(job_milliseconds) / 1000)  # simulate work
        with guard:
            done[message.text] += 1

    def note(error, message):
        if isinstance(error, flotilla.FlotillaError) and error.reason == "RECEIPT_STALE":
            stale.append(message.text)

    with (
        flotilla.Client(url) as client,
        client.configs.watch("settings", lambda data: data["number"]) as number,
        client.registry.register("programs", "localhost", 3, id="python"),
        client.registry.watch("programs") as services,
        client.queue("python").consume(handle, on_error=note),
    ):
        instances = []
        for _ in sys.stdin:
            if (news := services.poll(0)) is not None:
                instances = news
            gc.collect()
            with guard:
                state = {
                    "number": number.value,
                    "instances": sorted(instance.id for instance in instances),
                    "done": dict(done),
                    "stale": stale,
                    "memory_bytes": tracemalloc.get_traced_memory()[0],
                    "workers": threading.active_count(),
                }
            print(json.dumps(state), flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
