import assert from "node:assert/strict";
import { createHook } from "node:async_hooks";
import { it } from "node:test";
import { setImmediate } from "node:timers/promises";
import { createClient } from "@flotilla/client";
import { node } from "./node.js";
import { refused } from "./refused.js";
import { patienceMs } from "./timing.js";

it("leaves no timer or stream behind in serverless mode, even after a failure", async (t) => {
  const live = new Map<number, string | undefined>();
  const hook = createHook({
    init: (id, type) => /^(Timeout|HTTP2)/.test(type) && live.set(id, new Error(type).stack),
    destroy: (id) => live.delete(id),
  }).enable();
  t.after(() => hook.disable());
  using client = createClient({ url: node.url, apiKey: node.apiKey, serverless: true, timeoutMs: patienceMs });
  using stranger = createClient({ url: node.url, apiKey: "wrong", serverless: true, timeoutMs: patienceMs });
  await refused(stranger.kv.get("a"), "UNAUTHENTICATED");
  await Promise.all([client.kv.put("a", "1"), client.kv.put("b", "2"), client.queue("q").send("3")]);
  await client.locks.run("l", (lock) => client.kv.put("a", "2", { fence: lock.fence }));
  await client.transaction({ do: [{ release: await client.locks.acquire("l") }] });
  await setImmediate(); // destroy hooks run after a turn of the event loop
  await setImmediate();
  assert.deepEqual([...live.values()], []);
});

it("reuses its connection in serverless mode, but not after a freeze", async (t) => {
  using client = createClient({ url: node.url, apiKey: node.apiKey, serverless: true, timeoutMs: patienceMs });
  let [now, connections] = [Date.now(), 0];
  t.mock.method(Date, "now", () => now);
  await client.kv.get("a");
  const hook = createHook({ init: (_, type) => type === "TCPCONNECTWRAP" && connections++ }).enable();
  t.after(() => hook.disable());
  for (const expected of [0, 1]) {
    await setImmediate(); // returns the socket to the pool
    await client.kv.get("a");
    assert.equal(connections, expected);
    now += 60_000;
  }
});
