import assert from "node:assert/strict";
import { describe, it } from "node:test";
import type { Interceptor } from "@connectrpc/connect";
import { createConnectTransport, createGrpcTransport } from "@connectrpc/connect-node";
import { createConnectTransport as createFetchTransport } from "@connectrpc/connect-web";
import { createClient } from "@flotilla/client";
import { createMemoryClient } from "@flotilla/client/testing";
import { node } from "./node.js";
import { refused } from "./refused.js";
import { patienceMs } from "./timing.js";

describe("a TTL", () => {
  const ttlMs = 600_000;

  for (const useBinaryFormat of [true, false]) {
    for (const createTransport of [createConnectTransport, createGrpcTransport, createFetchTransport]) {
      const key = `${createTransport === createFetchTransport ? "fetch" : createTransport.name}, ${useBinaryFormat ? "binary" : "JSON"}`;
      it(`is set by an add over ${key}`, async (t) => {
        const authorize: Interceptor = (next) => (request) => {
          request.header.set("Authorization", `Bearer ${node.apiKey}`);
          return next(request);
        };
        const transport = createTransport({ baseUrl: node.url, httpVersion: "2", useBinaryFormat, interceptors: [authorize] });
        const client = createClient({ transport, timeoutMs: patienceMs });
        t.after(() => client.close());
        await Promise.all([client.kv.add(key, 1, { ttlMs }), client.kv.put("same batch", "")]);
        assert.equal((await client.kv.add(key, 1, { ttlMs })).value, 2n);
        assert.equal((await client.leases.get((await client.kv.get(key))?.lease ?? 0n)).ttlMs, ttlMs);
      });
    }
  }

  it("is restarted only by a successful put in the in-memory client", async () => {
    const memory = createMemoryClient();
    memory.advance(0);
    await memory.transaction({
      do: [
        { put: "claim", value: "", ttlMs },
        { put: "session", value: "", ttlMs },
        { add: "count", delta: 1, ttlMs },
      ],
    });
    memory.advance(ttlMs - 1);
    await refused(memory.kv.put("claim", "", { ttlMs, ifAbsent: true }), "KEY_EXISTS");
    await refused(
      memory.transaction({
        do: [
          { put: "claim", value: "", ttlMs },
          { add: "session", delta: 1 },
        ],
      }),
      "NOT_A_NUMBER",
    );
    assert.equal((await memory.kv.add("count", 1, { ttlMs })).value, 2n);
    await memory.kv.put("session", "", { ttlMs });
    memory.advance(1);
    assert.equal(await memory.kv.count({ prefix: "c" }), 0n);
    assert.ok(await memory.kv.get("session"));
  });
});
