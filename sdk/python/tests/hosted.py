"""The application that hosts.py runs under each server. It uses the client at import time, which may precede a fork."""

import os
import queue
from collections.abc import Callable
from typing import Any

import celery
import django
from django.conf import settings
from django.core.asgi import get_asgi_application
from django.core.wsgi import get_wsgi_application
from django.db import connection
from django.http import HttpRequest, HttpResponse
from django.urls import path

import flotilla

settings.configure(
    ROOT_URLCONF=__name__,
    SECRET_KEY="none",
    ALLOWED_HOSTS=["*"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
)
django.setup()

client = flotilla.Client(namespace=os.environ["NAMESPACE"], timeout=60)
limits = client.configs.watch("limits", int)


def work() -> str:
    """Use a lock, a handler and the database, and return the configured value."""
    with client.locks.acquire("reports") as lock:
        client.kv.put("report", "done", fence=lock.fence)
    handled: queue.SimpleQueue[str] = queue.SimpleQueue()
    jobs = client.queue(f"jobs-{os.getpid()}")
    with jobs.consume(lambda message: handled.put(message.text)):
        jobs.send("job")
        handled.get()
    connection.cursor().execute("select 1")
    return str(limits.value)


def view(request: HttpRequest) -> HttpResponse:
    return HttpResponse(work())


urlpatterns = [path("", view)]
application: Callable[..., Any] = get_wsgi_application()
asgi: Callable[..., Any] = get_asgi_application()

tasks = celery.Celery(broker="filesystem://")
tasks.conf.broker_transport_options = {
    "data_folder_in": os.environ["INBOX"],
    **dict.fromkeys(("data_folder_out", "control_folder"), os.environ["OUTBOX"]),
    "polling_interval": 0.1,
}


@tasks.task(name="report")
def report() -> None:
    client.queue("results").send(work())
