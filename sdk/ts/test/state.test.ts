import assert from "node:assert/strict";
import { describe, it, mock } from "node:test";
import { type ClientState, createClient } from "@flotilla/client";
import { Gate } from "./gate.js";
import { client, node } from "./node.js";
import { shortTtlMs } from "./timing.js";

/** States records the states that a client reports, in order. */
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
  it("reports that a consumer cannot reach the server", async () => {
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

  it("recovers after an outage, even without further calls", async () => {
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

  it("recovers as soon as the server accepts a previously rejected call", async () => {
    const states = new States();
    const gate = new Gate(node, { onStateChange: states.tell });
    const ended = new AbortController();
    gate.refuse("QUOTA_EXCEEDED", ["AwaitMessages"]);
    const consumer = gate.client.queue("taken-again").consume(() => {}, { signal: ended.signal });
    assert.equal((await states.next()).connected, false);
    gate.open();
    assert.equal((await states.next()).connected, true);
    assert.ok(!gate.longPolled.has("AwaitMessages"), "the recovery must not wait for a long poll to end");
    const observer = gate.client.configs.observe("taken-again", { signal: ended.signal });
    await observer.next();
    gate.refuse("QUOTA_EXCEEDED", ["FetchConfigs"]);
    const next = observer.next();
    assert.equal((await states.next()).connected, false);
    gate.open();
    assert.equal((await states.next()).connected, true);
    assert.ok(!gate.longPolled.has("FetchConfigs"), "the recovery must not wait for a long poll to end");
    ended.abort();
    await Promise.all([consumer, next]);
    gate.client.close();
  });

  it("returns to connected once the operation whose calls were rejected is aborted", async () => {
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

  it("reports an error from a service registration, even while other calls succeed", async () => {
    const states = new States();
    const gate = new Gate(node, { onStateChange: states.tell });
    const registration = await gate.client.registry.register({ service: "held-up", address: "a", port: 1 }, { ttlMs: shortTtlMs });
    gate.refuse("QUOTA_EXCEEDED", ["KeepAlive", "GrantLease"]);
    assert.equal((await states.next()).error?.reason, "QUOTA_EXCEEDED");
    await gate.client.kv.get("a");
    assert.equal(gate.client.state.connected, false, "an unrelated successful call must not clear the error");
    gate.open();
    assert.equal((await states.next()).connected, true);
    await registration.release();
    gate.client.close();
  });

  it("recovers when watches reconnect, even if no keys change", { timeout: 30_000 }, async () => {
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

  it("changes even if onStateChange throws", { timeout: 30_000 }, async () => {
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
