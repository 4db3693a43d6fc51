"""The Python watchers of tests/chaos/watchers_test.go, which describes the input and the output."""

import hashlib
import json
import os
import sys
import threading
import time

import flotilla

DENIALS = ("UNAUTHENTICATED", "PERMISSION_DENIED", "ADDRESS_NOT_ALLOWED")
resumed, printing = threading.Event(), threading.Lock()


def show(name, state):
    with printing:
        print(json.dumps({"name": name, "state": state}), flush=True)


def describe_list(instances):
    return "".join(f"{i.id} {i.version} {i.health} {str(i.doubtful).lower()} #{i.health_note}\n" for i in instances)


def describe_value(value):
    return hashlib.sha256("".join(sorted(f"{key}={text}\n" for key, text in value.items())).encode()).hexdigest()


def watch_service(client, watcher):
    previous, described = [], ""
    with client.registry.watch(watcher["of"], **watcher["filter"]) as lists:
        for instances in lists:
            if describe_list(previous) != described:
                show(watcher["name"], "an earlier list has changed")
            previous, described = instances, describe_list(instances)
            show(watcher["name"], described)
            if watcher["slow"]:
                resumed.wait()


def watch_value(client, watcher):
    def parse(value):
        if "invalid" in value:
            raise ValueError("invalid in Python")
        return value

    def changed(value):
        show(watcher["name"], describe_value(value))

    with client.configs.watch(watcher["of"], parse, default={}, on_change=changed, **watcher["audience"]) as live:
        changed(live.value)
        live.wait()


def watch(client, watcher):
    try:
        (watch_service if watcher["kind"] == "service" else watch_value)(client, watcher)
    except Exception as error:
        show(watcher["name"], f"failed: {error!r}")


def await_rejection(client, name):
    while not (error := client.state.error) or error.reason not in DENIALS and "failed_logins" not in str(error):
        time.sleep(0.02)
    show(name, "rejected")


def main():
    plan = json.loads(sys.stdin.readline())
    resumed.set()
    for one in plan["clients"]:
        options = {"namespace": plan["namespace"], "serverless": one["serverless"], "timeout": 60}
        client = flotilla.Client(plan["urls"], one["apiKey"], **options)
        threading.Thread(target=await_rejection, args=(client, one["name"])).start()
        for watcher in one["watchers"]:
            threading.Thread(target=watch, args=(client, watcher)).start()
    for line in sys.stdin:
        (resumed.clear if line.strip() == "pause" else resumed.set)()
    os._exit(0)


if __name__ == "__main__":
    main()
