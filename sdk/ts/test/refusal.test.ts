import assert from "node:assert/strict";
import { describe, it, mock } from "node:test";
import type { Client, Schema } from "@flotilla/client";
import { Gate } from "./gate.js";
import { client, node } from "./node.js";
import { all, refused } from "./refused.js";
import { eventually, shortTtlMs } from "./timing.js";

/** Lasts describes a long-running operation, which must still observe changes after an error. */
interface Lasts {
  /** The method whose calls the test rejects. */
  readonly method: string;
  /** Starts the operation. Returns a function that makes a change and waits until the operation observes it. */
  begin(far: Client, name: string, gate: Gate): Promise<() => Promise<void>>;
}

const any: Schema<unknown> = { "~standard": { version: 1, validate: (value) => ({ value }) } };

/** seen waits until an iterator yields the expected value. */
async function seen<T>(states: AsyncIterator<T>, wanted: (state: T) => boolean): Promise<void> {
  for (let next = await states.next(); !next.done; next = await states.next()) {
    if (wanted(next.value)) {
      return;
    }
  }
  assert.fail("the iterator ended before yielding the expected value");
}

const kinds: Readonly<Record<string, Lasts>> = {
  "a watch": {
    method: "WatchOne",
    begin: async (far, name) => {
      const changes = far.kv.watchBatches(name);
      await changes.next();
      const shown = seen(changes, (batch) => batch.changes[0]?.key === name);
      return async () => {
        await client.kv.put(name, "1");
        await shown;
      };
    },
  },
  "a watched configuration": {
    method: "FetchConfigs",
    begin: async (far, name) => {
      await client.configs.publish(name, "1");
      const watched = await far.configs.watch(name, any);
      return async () => {
        assert.equal(watched.value, 1);
        const changed = new Promise((resolve) => watched.onChange(resolve));
        await client.configs.publish(name, "2");
        assert.equal(await changed, 2);
        await watched.release();
      };
    },
  },
  "the addresses of a service": {
    method: "ResolveService",
    begin: async (far, name) => {
      const states = far.registry.watch(name);
      await states.next();
      const shown = seen(states, ([found]) => found?.address === "a");
      return async () => {
        const instance = await client.registry.register({ service: name, address: "a", port: 1 });
        await shown;
        await instance.release();
      };
    },
  },
  "a registration whose lease is lost": {
    method: "GrantLease",
    begin: async (far, name) => {
      await eventually(async () => {
        try {
          await far.registry.register({ service: name, address: "a", port: 1 }, { ttlMs: shortTtlMs });
          return true;
        } catch (error) {
          await refused(Promise.reject(error), "LEASE_NOT_FOUND"); // the short lease expired before the instance was registered
          return false;
        }
      });
      return () => seen(client.registry.watch(name), (instances) => instances.length === 1);
    },
  },
  "a consumer": {
    method: "Batch",
    begin: async (far, name) => {
      let dealt: (text: string) => void = () => {};
      const first = new Promise((resolve) => {
        dealt = resolve;
      });
      void far.queue(name).consume((message) => dealt(message.text()));
      await client.queue(name).send("1");
      await first;
      return async () => {
        const second = new Promise((resolve) => {
          dealt = resolve;
        });
        await client.queue(name).send("2");
        assert.equal(await second, "2");
      };
    },
  },
  "a wait for a lock": {
    method: "AwaitLock",
    begin: async (far, name, gate) => {
      const lock = await client.locks.acquire(name);
      const next = far.locks.acquire(name, { ttlMs: 600_000 });
      await gate.until("AcquireLock", 1, gate.answered);
      return async () => {
        await lock.release();
        await (await next).release();
      };
    },
  },
  "a worker of a group": {
    method: "AwaitAssignment",
    begin: async (far, name) => {
      const begun = new Set<number>();
      let begins = () => {};
      const work = far.workGroups.run(
        name,
        (partition, signal) => {
          begun.add(partition.number);
          begins();
          return new Promise((resolve) => signal.addEventListener("abort", resolve));
        },
        { partitions: 1, ttlMs: 600_000 },
      );
      work.catch(() => {}); // fails when the client is closed
      const count = async (wanted: number) => {
        while (begun.size < wanted) {
          await new Promise<void>((resolve) => {
            begins = resolve;
          });
        }
      };
      await count(1);
      return async () => {
        await client.workGroups.set(name, { partitions: 2 });
        await count(2);
      };
    },
  },
};

describe("a transient error", () => {
  for (const reason of ["TENANT_SUSPENDED", "QUOTA_EXCEEDED", "UNAUTHENTICATED"] as const) {
    for (const [kind, { method, begin }] of Object.entries(kinds)) {
      it(`with ${reason} does not stop ${kind}`, async () => {
        const gate = new Gate(node);
        const change = await begin(gate.client, `${reason}-${method}`.toLowerCase().replace("_", "-"), gate);
        gate.refuse(reason);
        await gate.until(method, 3);
        gate.open();
        await change();
        gate.client.close();
      });
    }
  }
});

describe("an error during the first registration", () => {
  const timeoutMs = 600_000;
  const instance = (service: string) => ({ service, address: "a", port: 1 });
  /** refusing waits until a method has been rejected three times, and fails if the call finishes first. */
  const refusing = (gate: Gate, method: string, call: Promise<unknown>) => Promise.race([gate.until(method, 3), call]);

  for (const [reason, method, leased] of [
    ["TENANT_SUSPENDED", "GrantLease", false],
    ["QUOTA_EXCEEDED", "RegisterInstance", false],
    ["TENANT_SUSPENDED", "RegisterInstance", true],
  ] as const) {
    it(`is retried: ${reason} from ${method}`, async () => {
      const name = `first-${method}-${leased}`.toLowerCase();
      await client.tenant.createNamespaces([name]);
      const gate = new Gate(node);
      using far = gate.client;
      const { leases, registry } = far.namespace(name);
      const options = leased ? { timeoutMs, lease: await leases.hold(timeoutMs) } : { timeoutMs, ttlMs: timeoutMs };
      gate.refuse(reason, [method]);
      const registered = registry.register(instance("a"), options);
      await refusing(gate, method, registered);
      gate.open();
      await registered;
      assert.equal((await registry.resolve("a")).length, 1);
      assert.equal((await all(leases.list())).length, 1, "attempts that failed leave no lease behind");
    });
  }

  it("is thrown when the call times out", async (t) => {
    const gate = new Gate(node);
    using far = gate.client;
    gate.refuse("TENANT_SUSPENDED");
    const registered = far.registry.register(instance("late"), { timeoutMs });
    await refusing(gate, "GrantLease", registered);
    const now = performance.now.bind(performance);
    t.mock.method(performance, "now", () => now() + timeoutMs);
    await refused(registered, "TENANT_SUSPENDED");
  });

  it("is retried only until the signal is aborted", async () => {
    const gate = new Gate(node);
    using far = gate.client;
    gate.refuse("TENANT_SUSPENDED");
    const ended = new AbortController();
    const registered = far.registry.register(instance("ended"), { timeoutMs, signal: ended.signal });
    await refusing(gate, "GrantLease", registered);
    ended.abort(new Error("enough"));
    await assert.rejects(registered, /enough/);
  });

  it("is thrown immediately if it is permanent", async () => {
    const gate = new Gate(node);
    using far = gate.client;
    gate.refuse("UNAUTHENTICATED");
    await refused(far.registry.register(instance("wrong"), { timeoutMs }), "UNAUTHENTICATED");
    assert.equal(gate.refused.get("GrantLease"), 1);
  });
});

describe("a permanent error", () => {
  it("is thrown immediately if it occurs on an operation's first request", async () => {
    const gate = new Gate(node);
    gate.refuse("UNAUTHENTICATED");
    await refused(gate.client.kv.watch("a").next(), "UNAUTHENTICATED");
    await refused(
      gate.client.queue("a").consume(() => {}),
      "UNAUTHENTICATED",
    );
    gate.open();
    await refused(gate.client.registry.watch("Not a name").next(), "INVALID_FIELD");
    gate.client.close();
  });

  it("stops an already running operation only after several minutes of retries", async () => {
    const gate = new Gate(node);
    const changes = gate.client.kv.watchBatches("a");
    await changes.next();
    const next = changes.next();
    gate.refuse("UNAUTHENTICATED");
    await gate.until("WatchOne", 3);
    const now = performance.now.bind(performance);
    mock.method(performance, "now", () => now() + 10 * 60_000);
    try {
      await refused(next, "UNAUTHENTICATED");
    } finally {
      mock.restoreAll();
      gate.client.close();
    }
  });
});
