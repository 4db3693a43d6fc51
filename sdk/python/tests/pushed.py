"""The push receivers that hosts.py runs, each mounted as the manual describes."""

import os

import django
import fastapi
import flask
from django.conf import settings
from django.core.asgi import get_asgi_application
from django.http import HttpResponse
from django.urls import path

import flotilla


def handle(message):
    if message.text == "bad":
        raise flotilla.PermanentError("a bad job")


handler = flotilla.PushHandler(handle, secret=os.environ["SECRET"])
wsgi = handler.wsgi

fastapi_route = fastapi.FastAPI()
fastapi_route.add_route("/jobs", handler)

fastapi_view = fastapi.FastAPI()


@fastapi_view.post("/jobs")
async def fastapi_jobs(request: fastapi.Request):
    return await handler.respond_with(fastapi.Response, request.headers, await request.body(), request.receive)


@fastapi_view.post("/blocking")
async def fastapi_blocking(request: fastapi.Request):
    return handler.respond(request.headers, await request.body())


flask_view = flask.Flask(__name__)


@flask_view.post("/jobs")
def flask_jobs():
    return handler.respond(flask.request.headers, flask.request.get_data())


async def django_jobs(request):
    return await handler.respond_with(HttpResponse, request.headers, request.body)


settings.configure(ROOT_URLCONF=__name__, SECRET_KEY="none", ALLOWED_HOSTS=["*"])
django.setup()
urlpatterns = [path("jobs", django_jobs)]
django_view = get_asgi_application()
