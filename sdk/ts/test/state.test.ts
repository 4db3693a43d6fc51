import assert from "node:assert/strict";
import { describe, it, mock } from "node:test";
import { type ClientState, createClient } from "@flotilla/client";
import { Gate } from "./gate.js";
import { client, node } from "./node.js";
import { shortTtlMs } from "./timing.js";

/** States are those that a client has told, one after the other. */
class States {
  readonly #told: ClientState[] = [];
  #wake = () => {};

  readonly tell = (state: ClientState): void => {
    this.#told.push(state);
    this.#wake();
  };

  async next(): Promise<ClientState> {
    for (;;) {
      const state = this.#told.shift();
      if (state !== undefined) {
        return state;
      }
      await new Promise<void>((resolve) => {
        this.#wake = resolve;
      });
    }
  }
}

describe("the state of a client", () => {
  it("tells that a consumer does not reach its server", async () => {
    const states = new States();
    const far = createClient({ url: "http://127.0.0.1:1", apiKey: "a", onStateChange: states.tell });
    assert.equal(far.state.connected, true, "nothing has failed yet");
    const before = Date.now();
    const consumer = far.queue("a").consume(() => {});
    const { connected, since, error } = await states.next();
    assert.deepEqual([connected, error?.reason], [false, "UNREACHABLE"]);
    assert.ok(since.getTime() >= before && since.getTime() <= Date.now());
    assert.equal(far.state.connected, false);
    far.close();
    await consumer;
  });

  it("is that of the server again once an outage is over, also if nobody calls", async () => {
    const states = new States();
    const gate = new Gate(node, { onStateChange: states.tell });
    gate.refuse("TENANT_SUSPENDED");
    await assert.rejects(gate.client.kv.get("a"));
    const { error } = await states.next();
    assert.equal(error?.reason, "TENANT_SUSPENDED");
    gate.open();
    assert.deepEqual([(await states.next()).connected, gate.client.state.error], [true, undefined]);
    gate.client.close();
  });

  it("is good again as soon as the server takes what it has refused", { timeout: 12_000 }, async () => {
    const states = new States();
    const gate = new Gate(node, { onStateChange: states.tell });
    const ended = new AbortController();
    gate.refuse("QUOTA_EXCEEDED", ["AwaitMessages"]);
    const consumer = gate.client.queue("taken-again").consume(() => {}, { signal: ended.signal });
    assert.equal((await states.next()).connected, false);
    gate.open();
    assert.equal((await states.next()).connected, true);
    const observer = gate.client.configs.observe("taken-again", { signal: ended.signal });
    await observer.next();
    gate.refuse("QUOTA_EXCEEDED", ["FetchConfigs"]);
    const next = observer.next();
    assert.equal((await states.next()).connected, false);
    gate.open();
    assert.equal((await states.next()).connected, true);
    ended.abort();
    await Promise.all([consumer, next]);
    gate.client.close();
  });

  it("is good again once nothing waits any more for what was refused", async () => {
    const states = new States();
    const gate = new Gate(node, { onStateChange: states.tell });
    const ended = new AbortController();
    const observer = gate.client.configs.observe("held-up", { signal: ended.signal });
    await observer.next();
    gate.refuse("QUOTA_EXCEEDED", ["FetchConfigs"]);
    const next = observer.next();
    assert.equal((await states.next()).connected, false);
    ended.abort();
    await next;
    assert.equal((await states.next()).connected, true);
    gate.client.close();
  });

  it("tells what holds up a registration alone", async () => {
    const states = new States();
    const gate = new Gate(node, { onStateChange: states.tell });
    const registration = await gate.client.registry.register({ service: "held-up", address: "a", port: 1 }, { ttlMs: shortTtlMs });
    gate.refuse("QUOTA_EXCEEDED", ["KeepAlive", "GrantLease"]);
    assert.equal((await states.next()).error?.reason, "QUOTA_EXCEEDED");
    await gate.client.kv.get("a");
    assert.equal(gate.client.state.connected, false, "others go on");
    gate.open();
    assert.equal((await states.next()).connected, true);
    await registration.release();
    gate.client.close();
  });

  it("is good again for watches that have begun again, though nothing changes", { timeout: 30_000 }, async () => {
    const states = new States();
    const gate = new Gate(node, { onStateChange: states.tell });
    const watches = ["quiet/a", "quiet/b"].map((key) => gate.client.kv.watchBatches(key));
    await Promise.all(watches.map((changes) => changes.next()));
    const next = watches.map(async (changes) => {
      for await (const batch of changes) {
        if (batch.changes.length > 0) {
          return;
        }
      }
    });
    const now = performance.now.bind(performance);
    try {
      for (const passed of [0, 10 * 60_000]) {
        mock.method(performance, "now", () => now() + passed);
        gate.refuse("UNAUTHENTICATED", ["WatchMany", "WatchOne"]);
        assert.equal((await states.next()).connected, false);
        gate.open();
        assert.equal((await states.next()).connected, true);
      }
      await Promise.all(["quiet/a", "quiet/b"].map((key) => client.kv.put(key, "1")));
      await Promise.all(next);
    } finally {
      mock.restoreAll();
      gate.client.close();
    }
  });

  it("changes also if what is told of it fails", { timeout: 30_000 }, async () => {
    const states = new States();
    const gate = new Gate(node, {
      onStateChange: (state) => {
        states.tell(state);
        throw new Error("of what is told");
      },
    });
    gate.refuse("TENANT_SUSPENDED");
    await assert.rejects(gate.client.kv.get("a"));
    assert.equal((await states.next()).connected, false);
    gate.open();
    assert.equal((await states.next()).connected, true);
    gate.client.close();
  });
});
