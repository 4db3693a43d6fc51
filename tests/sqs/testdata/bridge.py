"""Runs calls posted as JSON through botocore. It prints its port, and exits when stdin closes."""

import base64
import json
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import botocore.session
from botocore import xform_name
from botocore.config import Config
from botocore.exceptions import ClientError

endpoint, key, secret = sys.argv[1:]
client = botocore.session.Session().create_client(
    "sqs",
    "us-east-1",
    endpoint_url=endpoint,
    aws_access_key_id=key,
    aws_secret_access_key=secret,
    config=Config(parameter_validation=False, max_pool_connections=100),
)


def with_bytes(fields: dict[str, Any]) -> dict[str, Any]:
    if "BinaryValue" in fields:
        fields["BinaryValue"] = base64.b64decode(fields["BinaryValue"])
    return fields


class Bridge(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        call = getattr(client, xform_name(self.path[1:]))
        try:
            answer = call(**json.loads(body, object_hook=with_bytes))
        except ClientError as refused:
            answer = refused.response
        self.send_response(answer.pop("ResponseMetadata")["HTTPStatusCode"])
        self.end_headers()
        text = json.dumps(answer, default=lambda data: base64.b64encode(data).decode())
        self.wfile.write(text.encode())

    def log_message(self, *_: Any) -> None:
        pass


ThreadingHTTPServer.request_queue_size = 100
server = ThreadingHTTPServer(("127.0.0.1", 0), Bridge)
threading.Thread(target=server.serve_forever, daemon=True).start()
print(server.server_port, flush=True)
sys.stdin.read()
