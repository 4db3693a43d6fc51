import assert from "node:assert/strict";
import { describe, it } from "node:test";
import type { Live } from "@flotilla/client";
import { createMemoryClient } from "@flotilla/client/testing";
import { Gate } from "./gate.js";
import { client, node } from "./node.js";
import { refused } from "./refused.js";
import { Relay } from "./relay.js";

const texts = (live: Live) => [...live.entries].map(([key, entry]) => `${key}=${entry.text()}`);

/** until waits for the entries to match the expected values. */
async function until(live: Live, wanted: readonly string[]): Promise<void> {
  while (texts(live).join() !== wanted.join()) {
    await new Promise<void>((resolve) => {
      const leave = live.onChange(() => {
        leave();
        resolve();
      });
    });
  }
}

describe("live entries", () => {
  it("load the existing keys, and stay current", async () => {
    for (const one of [client, createMemoryClient()]) {
      await one.kv.put("l/b", "1");
      await one.kv.put("l/a", "1");
      await one.kv.put("m", "1");
      await using live = await one.kv.live("l/");
      const before = live.entries;
      assert.deepEqual(texts(live), ["l/a=1", "l/b=1"]);
      assert.equal(live.entries, before, "it is the same map while nothing changes");
      const seen: number[] = [];
      live.onChange((entries) => seen.push(entries.size));
      const { revision } = await one.transaction({ do: [{ put: "l/0", value: "2" }, { delete: "l/b" }, { put: "l/a", value: "2" }] });
      await until(live, ["l/0=2", "l/a=2"]);
      assert.deepEqual([seen, live.revision], [[2], revision], "a transaction must cause exactly one notification");
      assert.deepEqual([...before.keys()], ["l/a", "l/b"], "a previously returned map must not be modified");
      assert.equal(live.get("l/a")?.text(), "2");
    }
  });

  it("catch up after an outage, even if the history was compacted", async () => {
    const relay = await Relay.start(node.url);
    const far = node.client(relay.url);
    await client.kv.put("o/a", "1");
    await client.kv.put("o/b", "1");
    const live = await far.kv.live({ prefix: "o/" });
    relay.lead("http://127.0.0.1:1");
    relay.cut();
    await client.kv.delete("o/a");
    await client.kv.compact((await client.kv.put("o/b", "2")).revision);
    assert.deepEqual(texts(live), ["o/a=1", "o/b=1"], "the old entries must stay readable during the outage");
    relay.lead(node.url);
    await until(live, ["o/b=2"]);
    await live.release();
    await client.kv.put("o/b", "3");
    assert.deepEqual(texts(live), ["o/b=2"]);
    far.close();
    await relay.stop();
  });

  it("stop when they exceed their size limit", async () => {
    await client.kv.put("large/a", "x".repeat(100));
    await refused(client.kv.live("large/", { bytesMax: 100 }), "TOO_LARGE");
    const live = await client.kv.live("large/", { bytesMax: 200 });
    await client.kv.put("large/b", "x".repeat(100));
    await new Promise((resolve) => (live.signal.aborted ? resolve(0) : live.signal.addEventListener("abort", resolve)));
    assert.equal(live.lost?.reason, "TOO_LARGE");
  });

  it("stop when their signal is aborted", async () => {
    const ended = new AbortController();
    const live = await client.kv.live("e/", { signal: ended.signal });
    ended.abort();
    await new Promise((resolve) => (live.signal.aborted ? resolve(0) : live.signal.addEventListener("abort", resolve)));
    assert.equal(live.lost, undefined);
    await assert.rejects(client.kv.live("e/", { signal: AbortSignal.abort(new Error("enough")) }), /enough/);
  });

  it("notify all listeners, even if some throw", { timeout: 30_000 }, async () => {
    const errors: unknown[] = [];
    await using live = await client.kv.live("f/", { onError: (error) => errors.push(error) });
    const failure = new Error("of a listener");
    live.onChange(() => {
      throw failure;
    });
    await client.kv.put("f/a", "1");
    await until(live, ["f/a=1"]);
    await client.kv.put("f/a", "2");
    await until(live, ["f/a=2"]);
    assert.deepEqual(errors, [failure, failure]);
  });

  it("survive an authentication error during a reload", { timeout: 30_000 }, async () => {
    const gate = new Gate(node);
    const live = await gate.client.kv.live("g/");
    gate.refuse("REVISION_COMPACTED", ["WatchOne"]);
    await gate.until("WatchOne", 1);
    gate.refuse("UNAUTHENTICATED", ["WatchOne"]);
    await gate.until("WatchOne", 3);
    assert.equal(live.lost, undefined);
    gate.open();
    await client.kv.put("g/a", "1");
    await until(live, ["g/a=1"]);
    gate.client.close();
  });
});
