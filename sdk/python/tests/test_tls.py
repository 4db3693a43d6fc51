"""HTTPS, through a proxy that terminates TLS."""

import asyncio
import contextlib
import shutil
import ssl
import subprocess
import threading
import unittest
from unittest import mock

import flotilla

from .rig import PATIENCE, Case
from .test_direct import warm_up


@unittest.skipUnless(shutil.which("openssl"), "requires the openssl command")
class Tls(Case):
    def setUp(self) -> None:
        super().setUp()
        certificate, key = self.directory() / "certificate", self.directory() / "key"
        options = "-x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=test"
        command = ["openssl", "req", *options.split(), "-addext", "subjectAltName=DNS:localhost"]
        subprocess.run([*command, "-out", certificate, "-keyout", key], check=True, capture_output=True)
        self.trusting = ssl.create_default_context(cafile=certificate)
        serving = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        serving.load_cert_chain(certificate, key)

        loop = self.closing(asyncio.new_event_loop())
        server = loop.run_until_complete(asyncio.start_server(self.forward, "127.0.0.1", 0, ssl=serving))
        self.port, stop = server.sockets[0].getsockname()[1], asyncio.Event()

        async def serve() -> None:
            await stop.wait()
            server.close()
            await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()}, return_exceptions=True)

        thread = threading.Thread(target=loop.run_until_complete, args=(serve(),), daemon=True)
        thread.start()
        self.addCleanup(thread.join, PATIENCE)
        self.addCleanup(loop.call_soon_threadsafe, stop.set)

    async def forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        async def copy(source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
            with contextlib.suppress(OSError):
                while data := await source.read(1 << 16):
                    target.write(data)
            target.transport.abort()

        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", self.node.port)
        await asyncio.gather(copy(reader, far_writer), copy(far_reader, writer))

    def test_calls_and_watches_work_with_a_trusted_certificate(self) -> None:
        client, value = self.connect(f"https://localhost:{self.port}", tls=self.trusting), bytes(500_000)
        with client.kv.watch("a") as changes:
            client.kv.put("a", value)
            self.assertEqual(changes.poll(PATIENCE).entry.value, value)
        warm_up(client)
        for patience in 0, 1e-9, PATIENCE:  # on the event loop, handed over to it, and on this thread
            with mock.patch("flotilla._direct._PATIENCE_SECONDS", patience):
                self.assertEqual(client.kv.get("a").value, value)

    def test_an_untrusted_certificate_and_a_wrong_host_name_are_rejected(self) -> None:
        for host, tls in ("localhost", None), ("127.0.0.1", self.trusting):
            with self.subTest(host), self.assertRaisesRegex(flotilla.FlotillaError, "not trusted"):
                self.connect(f"https://{host}:{self.port}", tls=tls).kv.get("a")
