import assert from "node:assert/strict";
import { once } from "node:events";
import { connect, constants, createServer, type ServerHttp2Stream } from "node:http2";
import type { AddressInfo, Socket } from "node:net";
import { Readable } from "node:stream";
import { it, type TestContext } from "node:test";
import { queryObjects } from "node:v8";
import { Code, ConnectError } from "@connectrpc/connect";
import { FlotillaError } from "@flotilla/client";
import { KVService } from "../dist/gen/flotilla/v1/kv_pb.js";
import { newTransport } from "../dist/transport/node.js";

/** serve starts an HTTP/2 server, and returns the connections that it has accepted and a way to call it. */
async function serve(t: TestContext, handle: (stream: ServerHttp2Stream, socket: Socket) => void) {
  const sockets: Socket[] = [];
  const server = createServer();
  server.on("connection", (socket) => sockets.push(socket));
  server.on("stream", (stream) => handle(stream.on("error", () => {}) as ServerHttp2Stream, sockets.at(-1) as Socket));
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => {
    server.close();
    for (const socket of sockets) {
      socket.destroy();
    }
  });
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const transport = newTransport(url, []);
  return { url, sockets, transport, call: () => transport.unary(KVService.method.batch, undefined, undefined, undefined, {}) };
}

function answer(stream: ServerHttp2Stream, whole = true): void {
  stream.respond({ ":status": 200, "content-type": "application/proto" });
  stream.resume();
  if (whole) {
    stream.end();
  }
}

it("does not leak a connection that closed after a GOAWAY", async (t) => {
  const { url, call } = await serve(t, (stream, socket) => {
    stream.session?.goaway();
    answer(stream, false); // respond, so that this does not count as an outage
    stream.session?.ping(() => socket.destroy());
  });
  const sample = connect(url); // gives access to the HTTP/2 session class, which Node does not export
  await once(sample, "connect");
  sample.destroy();
  for (let i = 0; i < 30; i++) {
    await call().catch(() => {}); // the connection is dropped
    await new Promise((resolve) => setImmediate(resolve));
  }
  const held = queryObjects(sample.constructor, { format: "count" });
  assert.ok(held < 5, `${held} connections are in memory`);
  await call().catch(() => {}); // keeps the transport from being garbage collected before the count above
});

it("opens few connections during an outage, and reconnects within a second after it ends", async (t) => {
  let now = 0;
  t.mock.method(performance, "now", () => now);
  let down = true;
  const { sockets, call } = await serve(t, (stream, socket) => (down ? socket.resetAndDestroy() : answer(stream)));
  for (; now < 60_000; now += 50) {
    const opened = sockets.length;
    const { cause } = await call().then(() => assert.fail("it succeeded"), ConnectError.from);
    const notSent = cause instanceof FlotillaError && cause.reason === "UNREACHABLE" && !cause.outcomeUnknown;
    assert.equal(notSent, sockets.length === opened, "the outcome must be unknown only if the request was sent");
  }
  // Even the shortest backoff allows only 167 connections: 20 in the first second, 47 in the next 9 seconds and 100 in the last 50. Without
  // backoff, there would be 1,200.
  assert.ok(sockets.length < 170, `${sockets.length} connections were opened`);
  down = false;
  now += 1000;
  await call();

  down = true;
  await assert.rejects(call());
  down = false;
  await call(); // a new outage resets the backoff
});

it("does not mistake a response that was cut off for an empty one", async (t) => {
  const cuts: Record<string, (stream: ServerHttp2Stream, socket: Socket) => void> = {
    reset: (stream) => stream.destroy(new Error("reset")),
    disconnected: (_, socket) => socket.destroy(),
    canceled: (stream) => stream.session?.destroy(undefined, constants.NGHTTP2_CANCEL),
  };
  for (const [name, cut] of Object.entries(cuts)) {
    const { call } = await serve(t, (stream, socket) => {
      answer(stream, false);
      stream.session?.ping(() => cut(stream, socket));
    });
    await assert.rejects(call(), { code: Code.Unavailable }, name);
  }
});

it("fails a stream that ends without its final message", async (t) => {
  const { transport } = await serve(t, (stream) => {
    stream.resume().respond({ ":status": 200, "content-type": "application/connect+proto" });
    stream.end(Buffer.alloc(5));
  });
  const { message } = await transport.stream(KVService.method.rangeStream, undefined, undefined, undefined, Readable.from([{}]));
  const messages = message[Symbol.asyncIterator]();
  assert.equal((await messages.next()).done, false);
  await assert.rejects(messages.next(), { code: Code.Unavailable });
});

it("resets the stream of a call that is canceled or times out", async (t) => {
  let opened = Promise.withResolvers<ServerHttp2Stream>();
  const { transport } = await serve(t, (stream) => opened.resolve(stream));
  t.mock.timers.enable({ apis: ["setTimeout"] });
  for (const code of [Code.Canceled, Code.DeadlineExceeded]) {
    opened = Promise.withResolvers();
    const stop = new AbortController();
    const calling = transport.unary(KVService.method.batch, stop.signal, 1000, undefined, {});
    const stream = await opened.promise;
    const closed = once(stream.resume(), "close");
    if (code === Code.Canceled) {
      stop.abort();
    } else {
      t.mock.timers.tick(1000);
    }
    await assert.rejects(calling, { code });
    await closed;
    assert.equal(stream.rstCode, constants.NGHTTP2_CANCEL);
  }
});
