import assert from "node:assert/strict";
import { createServer, request } from "node:http";
import * as http2 from "node:http2";
import { createServer as createTcpServer, type Server } from "node:net";
import { buffer } from "node:stream/consumers";
import { after, describe, it, type TestContext } from "node:test";
import { type Client, createClient, FlotillaError, UnavailableError } from "@flotilla/client";
import { node } from "./node.js";
import { Relay } from "./relay.js";
import { eventually } from "./timing.js";

const clients: Client[] = [];
after(() => {
  for (const client of clients) {
    client.close();
  }
});

function clientOf(url: string, timeoutMs = 60_000): Client {
  const client = createClient({ url, apiKey: node.apiKey, timeoutMs });
  clients.push(client);
  return client;
}

/** listen starts a server whose connections do not prevent the process from exiting. */
async function listen(server: Server): Promise<string> {
  server.on("connection", (socket) => socket.unref());
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  const address = server.address();
  return `http://127.0.0.1:${typeof address === "object" ? address?.port : ""}`;
}

/**
 * burst writes many keys at once, each of them new, and returns the set of their versions. A version above 1 means that a write was applied
 * twice.
 */
async function burst(client: Client, prefix: string, count: number): Promise<Set<bigint>> {
  await Promise.all(Array.from({ length: count }, (_, i) => client.kv.put(`${prefix}${i}`, "x")));
  const versions = new Set<bigint>();
  let found = 0;
  for await (const { version } of client.kv.range({ prefix })) {
    versions.add(version);
    found++;
  }
  assert.equal(found, count);
  return versions;
}

/** throughHttp2Proxy returns a client behind a proxy, and the methods that it has called. */
async function throughHttp2Proxy(t: TestContext, buffers: boolean): Promise<{ client: Client; methods: string[] }> {
  const server = http2.createServer();
  const behind = http2.connect(node.url);
  const methods: string[] = [];
  server.on("stream", async (asked, { ":method": method, ":path": path, "content-type": type, authorization }) => {
    methods.push(path?.split("/").at(-1) ?? "");
    asked.on("error", () => {});
    const whole = buffers && (await buffer(asked).catch(() => undefined));
    if (asked.destroyed || behind.destroyed) {
      return;
    }
    const passed = behind.request({ ":method": method, ":path": path, "content-type": type, authorization }).on("error", () => {});
    passed.on("response", (headers) => {
      if (!asked.closed) {
        (asked as http2.ServerHttp2Stream).respond({ ":status": headers[":status"], "content-type": headers["content-type"] });
        passed.pipe(asked);
      }
    });
    if (buffers) {
      passed.end(whole);
    } else {
      asked.pipe(passed);
    }
  });
  const client = clientOf(await listen(server));
  t.after(() => {
    client.close();
    behind.destroy();
    server.close();
  });
  return { client, methods };
}

describe("single calls in quick succession", () => {
  /** hurry makes the time between calls independent of the machine's speed. */
  function hurry(t: TestContext): void {
    let now = 0;
    t.mock.method(performance, "now", () => ++now);
  }

  it("move to a stream", async (t) => {
    hurry(t);
    const { client, methods } = await throughHttp2Proxy(t, false);
    await eventually(async () => (await client.kv.get("missing")) === undefined && methods.includes("Pipeline"), 0);
    assert.equal(methods[0], "Batch");
  });

  it("are not delayed by a proxy that buffers requests", async (t) => {
    hurry(t);
    const { client, methods } = await throughHttp2Proxy(t, true);
    for (let i = 0; i < 30; i++) {
      await client.kv.get("missing");
    }
    assert.deepEqual(new Set(methods), new Set(["Batch", "Await"]));
  });
});

describe("concurrent calls", () => {
  it("take effect exactly once despite dropped connections", async (t) => {
    const relay = await Relay.start(node.url);
    t.after(() => relay.stop());
    const client = clientOf(relay.url);
    for (let round = 0; round < 20; round++) {
      const written = burst(client, `cut/${round}/`, 300);
      await client.kv.put("first", "x");
      relay.cut();
      assert.deepEqual(await written, new Set([1n]), `round ${round}`);
    }
  });

  it("are all retried after a dropped connection, even if there are many of them", async (t) => {
    const relay = await Relay.start(node.url);
    t.after(() => relay.stop());
    const client = clientOf(relay.url, 480_000); // one deadline covers the CPU time of up to 60,000 attempts
    const written = burst(client, "many/", 10_000);
    for (let cuts = 0; cuts < 5; cuts++) {
      await client.kv.get("first");
      relay.cut();
    }
    assert.deepEqual(await written, new Set([1n]));
  });

  it("work through a proxy that supports only HTTP/1.1, as do locks and watches", async () => {
    const server = createServer((asked, answer) => {
      const { method, url: path, headers } = asked;
      const passed = request(node.url, { method, path, headers }, (found) => {
        answer.writeHead(found.statusCode ?? 502, found.headers);
        found.pipe(answer);
      });
      asked.pipe(passed);
      answer.on("close", () => passed.destroy());
      passed.on("error", () => answer.destroy());
    });
    const client = clientOf(await listen(server));
    assert.deepEqual(await burst(client, "old/", 300), new Set([1n]));
    await client.locks.run("old", async (lock) => client.kv.put("old/0", "y", { fence: lock.fence }));
    const { revision } = await client.kv.put("old/1", "z");
    for await (const change of client.kv.watch({ prefix: "old/" }, { from: revision })) {
      assert.equal(change.entry?.text(), "z");
      break;
    }
    client.close();
    server.close();
  });

  it("work through a proxy that buffers requests", async (t) => {
    const { client } = await throughHttp2Proxy(t, true);
    for (let round = 0; round < 3; round++) {
      assert.deepEqual(await burst(client, `whole/${round}/`, 300), new Set([1n]));
    }
  });

  it("time out if the server does not respond", async () => {
    const server = createTcpServer();
    const client = clientOf(await listen(server), 100);
    const results = await Promise.allSettled(Array.from({ length: 100 }, (_, i) => client.kv.put(`${i}`, "x")));
    for (const result of results) {
      assert.ok(result.status === "rejected" && result.reason instanceof FlotillaError);
      assert.equal(result.reason.reason, "TIMEOUT");
    }
    client.close();
    server.close();
  });
});

describe("a client of several nodes", () => {
  it("fails over when a node is unreachable", async () => {
    const relays = await Promise.all([Relay.start(node.url), Relay.start(node.url)]);
    const client = createClient({ url: relays.map(({ url }) => url), apiKey: node.apiKey, timeoutMs: 60_000 });
    clients.push(client);
    for (const relay of relays) {
      await client.kv.put("somewhere", "x");
      await relay.stop();
      if (relay === relays[0]) {
        await client.kv.put("somewhere", "y");
      }
    }
    await assert.rejects(client.kv.get("somewhere", { timeoutMs: 200 }), UnavailableError);
    assert.throws(() => createClient({ url: [], apiKey: node.apiKey }), /empty list/);
  });

  it("sends the traceparent header with its calls", async () => {
    const heard: unknown[] = [];
    const server = createServer((asked, answer) => {
      heard.push(asked.headers["traceparent"]);
      answer.writeHead(404).end();
    });
    const traceparent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    const client = createClient({ url: await listen(server), apiKey: "x", traceparent: () => traceparent });
    clients.push(client);
    await assert.rejects(client.leases.grant(1000), /not point to the Flotilla API/);
    assert.equal(heard.at(-1), traceparent);
    server.close();
  });
});
