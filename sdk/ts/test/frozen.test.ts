// A frozen process is simulated by advancing the mocked clock: all overdue timers fire together, as they do after SIGCONT.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer as createHttp2Server, type ServerHttp2Stream } from "node:http2";
import { type AddressInfo, connect, createServer, type Server, type Socket } from "node:net";
import { it, type TestContext } from "node:test";
import { KVService } from "../dist/gen/flotilla/v1/kv_pb.js";
import { newTransport } from "../dist/transport/node.js";

const options = { timeout: 60_000 };
const turn = () => new Promise((resolve) => setImmediate(resolve));

/**
 * mockClock replaces Date.now and the timeout functions, and returns a function that advances the fake clock. It avoids Node's built-in
 * mock timers, with which one test can cancel the timers of the next test.
 */
function mockClock(t: TestContext): (ms: number) => void {
  let now = 0;
  const timers = new Set<{ at: number; run: () => void }>();
  t.mock.method(Date, "now", () => now);
  t.mock.method(globalThis, "clearTimeout", (timer: never) => timers.delete(timer));
  t.mock.method(globalThis, "setTimeout", (run: () => void, ms: number) => {
    const timer = { at: now + ms, run, unref: () => timer };
    timers.add(timer);
    return timer;
  });
  return (ms) => {
    now += ms;
    for (const timer of [...timers]) {
      if (timer.at <= now && timers.delete(timer)) {
        timer.run();
      }
    }
  };
}

async function listen(t: TestContext, server: Server): Promise<number> {
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => void server.close());
  return (server.address() as AddressInfo).port;
}

/** gateway starts a server that responds to Batch and to nothing else, behind a gateway that can drop connections silently. */
async function gateway(t: TestContext) {
  const server = createHttp2Server().on("stream", (stream, headers) => {
    stream.on("error", () => {}).resume();
    if (headers[":path"]?.endsWith("/Batch")) {
      (stream as ServerHttp2Stream).respond({ ":status": 200, "content-type": "application/proto" }, { endStream: true });
    }
  });
  const port = await listen(t, server);
  const [sockets, dropped] = [[] as Socket[], new Set<Socket>()];
  const front = createServer((near) => {
    const far = connect(port, "127.0.0.1");
    sockets.push(near);
    near.on("data", (data) => dropped.has(near) || far.write(data)).on("error", () => {});
    far.on("data", (data) => dropped.has(near) || near.write(data)).on("error", () => {});
    t.after(() => void [near.destroy(), far.destroy()]);
  });
  const address = `127.0.0.1:${await listen(t, front)}`;
  const transport = newTransport(`http://${address}`, []);
  return {
    advance: mockClock(t),
    address,
    front,
    server,
    sockets,
    drop: () => sockets.map((socket) => dropped.add(socket)),
    call: () => transport.unary(KVService.method.batch, undefined, undefined, undefined, {}),
    poll: (signal?: AbortSignal) => transport.unary(KVService.method.get, signal, undefined, undefined, {}),
  };
}

it("reconnects after a process freeze, even if the last stream closes while a ping is pending", options, async (t) => {
  const { advance, server, sockets, drop, call, poll } = await gateway(t);
  await call();
  const overdue = new AbortController();
  const polling = poll(overdue.signal);
  await once(server, "stream");
  drop();
  advance(25_000);
  const calling = call();
  await turn();
  overdue.abort();
  await assert.rejects(polling);
  await turn();
  await turn();
  advance(5000);
  await calling;
  assert.equal(sockets.length, 2);
});

it("reconnects at once if the connection was closed during the freeze", options, async (t) => {
  const { advance, sockets, drop, call } = await gateway(t);
  await call();
  drop();
  advance(25_000);
  const calling = call();
  sockets[0]?.end();
  await calling;
});

it("fails a long poll whose connection was silently dropped", options, async (t) => {
  const { advance, server, drop, call, poll } = await gateway(t);
  await call();
  const polling = poll();
  await once(server, "stream");
  drop();
  advance(10_000);
  advance(5000);
  await assert.rejects(polling, /PING timed out/);
  await call();
});

it("abandons a TLS handshake that gets no response", options, async (t) => {
  const { advance, address, front, drop } = await gateway(t);
  const calling = newTransport(`https://${address}`, []).unary(KVService.method.batch, undefined, undefined, undefined, {});
  await once(front, "connection");
  drop();
  advance(25_000);
  await assert.rejects(calling, /no connection within/);
});
