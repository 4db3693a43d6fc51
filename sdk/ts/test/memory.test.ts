import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { describe, it, mock } from "node:test";
import { promisify } from "node:util";
import {
  FlotillaError,
  type Leadership,
  type Lock,
  type Message,
  type Namespace,
  type PublishOptions,
  type PutOptions,
  type Queue,
  type QueueSettings,
  type Registration,
  type SendOptions,
} from "@flotilla/client";
import { createMemoryClient } from "@flotilla/client/testing";
import { client } from "./node.js";

const reason = (reason: string) => (error: unknown) => error instanceof FlotillaError && error.reason === reason;

/** until waits for a condition to become true. */
async function until(holds: () => boolean | Promise<boolean>): Promise<void> {
  while (!(await holds())) {
    await new Promise((resolve) => setImmediate(resolve));
  }
}

describe("the in-memory clock", () => {
  it("expires leases that are not kept alive, and deletes their keys", async () => {
    const memory = createMemoryClient();
    memory.advance(0);
    const { id } = await memory.leases.grant(10_000);
    await memory.kv.put("workers/7", "here", { lease: id });
    await memory.kv.put("session", "eve", { ttlMs: 20_000 });
    memory.advance(9_999);
    assert.equal((await memory.leases.get(id)).remainingMs, 1);
    memory.advance(1);
    assert.equal(await memory.kv.get("workers/7"), undefined);
    assert.equal((await memory.kv.get("session"))?.text(), "eve");
    await assert.rejects(memory.leases.get(id), reason("LEASE_NOT_FOUND"));
  });

  it("never expires a live client's locks or registrations", async () => {
    const memory = createMemoryClient();
    const lock = await memory.locks.acquire("reports");
    await memory.registry.register({ service: "orders", address: "10.0.0.7", port: 80 });
    memory.advance(24 * 3_600_000);
    await memory.kv.put("today", "a", { fence: lock.fence });
    assert.equal((await memory.registry.resolve("orders")).length, 1);
    assert.equal(lock.signal.aborted, false);
  });

  it("delivers messages when they are due, and redelivers unacknowledged messages", async () => {
    const memory = createMemoryClient();
    const mails = memory.queue("mails");
    await mails.set({ visibilityMs: 5000, deliveriesMax: 2, deadLetterQueue: "lost" });
    await mails.send("hello", { delayMs: 60_000 });
    const received = async () => (await mails.receive()).map((mail) => `${mail.text()} ${mail.deliveries}`);
    assert.deepEqual(await received(), []);
    memory.advance(60_000);
    assert.deepEqual(await received(), ["hello 1"]);
    assert.deepEqual(await received(), []);
    memory.advance(5000);
    assert.deepEqual(await received(), ["hello 2"]);
    memory.advance(5000);
    assert.deepEqual(await received(), []);
    assert.equal((await mails.get()).dead, 1n);
  });

  it("lets a consumer retry after its backoff", async () => {
    const memory = createMemoryClient();
    const mails = memory.queue("mails");
    const ended = new AbortController();
    const tries: number[] = [];
    const consumer = mails.consume(
      ({ deliveries }) => {
        tries.push(deliveries);
        if (deliveries === 1) {
          throw new Error("the mail server is away");
        }
        ended.abort();
      },
      { signal: ended.signal, backoffMs: () => 3_600_000 },
    );
    await mails.send("hello");
    await until(async () => (await mails.get()).delayed > 0n);
    memory.advance(3_600_000);
    await consumer;
    assert.deepEqual(tries, [1, 2]);
    assert.equal((await mails.get()).ready, 0n);
  });

  it("refills the rate limits of queues", async () => {
    const memory = createMemoryClient();
    memory.advance(0);
    const queue = memory.queue("rates");
    await queue.set({ deliveriesPerSecond: 3, groupDeliveriesPerSecond: 2 });
    for (const group of ["a", "a", "a", "b", "b", "c"]) {
      await queue.send(group, { group });
    }
    const receive = async () => (await queue.receive({ max: 9 })).map((message) => message.text()).join("");
    assert.equal(await receive(), "abc");
    assert.equal((await queue.get()).atLimit, true);
    memory.advance(333);
    assert.equal(await receive(), "");
    memory.advance(1);
    assert.equal(await receive(), "a");
    const next = queue.receive({ waitMs: 60_000 });
    memory.advance(334);
    assert.equal((await next)[0]?.text(), "b");
    memory.advance(10_000);
    assert.equal(await receive(), "a");
    await queue.set({ deliveriesPerSecond: 1 });
    await queue.send("d");
    await queue.send("e");
    assert.equal(await receive(), "", "changing the rate must not refill the token bucket");
    memory.advance(334);
    assert.equal(await receive(), "d");
    await queue.set({});
    assert.equal(await receive(), "e");
  });

  it("lets a consumer receive the next message while it acknowledges the previous one", { timeout: 30_000 }, async () => {
    const mails = createMemoryClient().queue("mails");
    const texts = ["a", "b", "c"];
    for (const text of texts) {
      await mails.send(text);
    }
    const second = Promise.withResolvers<void>();
    const internal = mails as unknown as { ackAll(...args: unknown[]): Promise<unknown> };
    const ackAll = internal.ackAll.bind(mails);
    const acks = mock.method(internal, "ackAll", (...args: unknown[]) => second.promise.then(() => ackAll(...args)));
    const ended = new AbortController();
    const dealt: string[] = [];
    await mails.consume(
      (message) => {
        if (message.text() === "b") {
          second.resolve();
        }
        if (dealt.push(message.text()) === texts.length) {
          ended.abort();
        }
      },
      { signal: ended.signal, concurrency: 1 },
    );
    assert.deepEqual(dealt, texts);
    assert.ok(acks.mock.callCount() > 0);
    assert.equal((await mails.get()).inFlight, 0n);
  });

  it("runs each schedule at its scheduled time", async () => {
    const memory = createMemoryClient();
    await memory.schedules.put("hourly", { everyMs: 3_600_000, queue: "reports", overlap: "allow" });
    await memory.schedules.put("single", { everyMs: 3_600_000, queue: "others" });
    memory.advance(3 * 3_600_000);
    assert.equal((await memory.queue("reports").get()).ready, 3n);
    assert.equal((await memory.queue("others").get()).ready, 1n);
    const runs = await memory.schedules.runs("single");
    assert.deepEqual(
      runs.map(({ skipped }) => skipped),
      ["overlap", ""],
    );
  });

  it("follows fake timers", async () => {
    mock.timers.enable({ apis: ["setTimeout", "Date"] });
    try {
      const memory = createMemoryClient();
      await memory.queue("mails").send("hello", { delayMs: 60_000 });
      mock.timers.tick(59_999);
      assert.equal((await memory.queue("mails").receive()).length, 0);
      mock.timers.tick(1);
      assert.equal((await memory.queue("mails").receive()).length, 1);
    } finally {
      mock.timers.reset();
    }
  });
});

describe("an in-memory client", () => {
  it("grants a lock to waiters in order, and notifies a holder that loses it", async () => {
    const memory = createMemoryClient();
    const first = await memory.locks.acquire("reports");
    const order: string[] = [];
    const waiting = ["second", "third"].map(async (name) => {
      const lock = await memory.locks.acquire("reports");
      order.push(name);
      assert.ok(lock.token > first.token);
      await lock.release();
    });
    await until(async () => (await memory.locks.get("reports")).waiters === 2);
    const [holder] = (await memory.locks.get("reports")).holders;
    await memory.leases.revoke(holder?.lease ?? 0n);
    await Promise.all(waiting);
    assert.deepEqual(order, ["second", "third"]);
    assert.equal(first.lost?.reason, "LEASE_NOT_FOUND");
    await assert.rejects(memory.kv.put("today", "a", { fence: first.fence }), reason("FENCING_TOKEN_STALE"));
  });

  it("delivers configuration, service and leader changes to watchers", async () => {
    const memory = createMemoryClient();
    const [limits, orders, leaders] = [memory.configs.observe("limits"), memory.registry.watch("orders"), memory.elections.observe("boss")];
    assert.deepEqual([(await limits.next()).value, (await orders.next()).value, (await leaders.next()).value], [undefined, [], undefined]);
    const next = Promise.all([limits.next(), orders.next(), leaders.next()]);
    await memory.configs.publish("limits", '{"max":1}');
    await memory.registry.register({ service: "orders", address: "10.0.0.7", port: 80 });
    await memory.elections.campaign("boss", "host-7");
    const [limit, instances, leader] = await next;
    assert.deepEqual(limit.value?.json(), { max: 1 });
    assert.equal(instances.value?.[0]?.address, "10.0.0.7");
    assert.equal(leader.value?.text, "host-7");
    memory.close();
  });

  it("balances partitions between workers, and assigns all to the last remaining worker", async () => {
    const memory = createMemoryClient();
    const ends = [new AbortController(), new AbortController()];
    const has = [new Set<number>(), new Set<number>()];
    const workers = ends.map(({ signal }, i) =>
      memory.workGroups.run(
        "indexers",
        async ({ number, fence }, stop) => {
          has[i]?.add(number);
          await memory.kv.put(`index/${number}`, String(i), { fence });
          await new Promise((resolve) => (stop.aborted ? resolve(0) : stop.addEventListener("abort", resolve)));
          has[i]?.delete(number);
        },
        { partitions: 4, signal },
      ),
    );
    const share = (sizes: number[]) => until(() => has.every(({ size }, i) => size === sizes[i]));
    await share([2, 2]);
    ends[0]?.abort();
    await workers[0];
    await share([0, 4]);
    ends[1]?.abort();
    await workers[1];
  });

  it("applies a transaction atomically", async () => {
    const memory = createMemoryClient();
    const mails = memory.queue("mails");
    await mails.send("hello");
    const [mail] = await mails.receive();
    assert.ok(mail);
    const steps = [
      { ack: mail, queue: "mails" },
      { send: "done", body: "hello" },
      { put: "mailed", value: "1" },
    ] as const;
    await memory.transaction({ do: steps });
    await assert.rejects(memory.transaction({ do: steps.toReversed() }), reason("RECEIPT_STALE"));
    assert.equal((await memory.queue("done").get()).ready, 1n);
    assert.equal((await memory.kv.get("mailed"))?.version, 1n);
  });

  it("reports that unsupported features require a real node", async () => {
    const memory = createMemoryClient();
    const refused = (error: unknown) => reason("UNIMPLEMENTED")(error) && /start a DevNode/.test(String(error));
    await assert.rejects(memory.tenant.createApiKey(), refused);
    await assert.rejects(memory.configs.publish("limits", "max: 1", { contentType: "yaml" }), refused);
    await assert.rejects(memory.namespace("other").kv.get("a"), reason("NAMESPACE_NOT_FOUND"));
  });

  it("does not prevent the process from exiting", async () => {
    const program = `
      import { createMemoryClient } from "@flotilla/client/testing";
      const memory = createMemoryClient();
      await memory.locks.acquire("reports");
      await memory.registry.register({ service: "orders", address: "10.0.0.7", port: 80 });
      await memory.queue("mails").send("hello", { delayMs: 3_600_000 });
      void memory.locks.acquire("reports");
      console.log("done");`;
    const { stdout } = await promisify(execFile)(process.execPath, ["--input-type=module", "--eval", program], { timeout: 30_000 });
    assert.equal(stdout, "done\n");
  });
});

describe("an in-memory client and a real node", () => {
  it("return the same responses to random requests", async () => {
    const memory = createMemoryClient();
    const seeds = Array.from({ length: 4 }, (_, i) => i + 1);
    const names = seeds.map((seed) => `walk-${seed}`);
    await Promise.all([memory, client].map((one) => one.tenant.createNamespaces(names)));
    const places = [memory, client].flatMap((one) => names.map((name) => one.namespace(name)));
    const settings = Object.entries(limited);
    await Promise.all(places.flatMap((ns) => settings.map(([queue, limits]) => ns.queue(queue).set(limits))));
    await Promise.all(
      seeds.map(async (seed, i) => {
        const [here, there] = [memory, client].map((one) => new Walk(one.namespace(names[i] ?? ""), seed));
        const told: string[] = [];
        for (let steps = 0; steps < 40; steps++) {
          const [is, wanted] = [await here?.step(), await there?.step()];
          assert.equal(is, wanted, `seed ${seed}, after:\n${told.join("\n")}`);
          told.push(is ?? "");
        }
      }),
    );
  });

  it("compute the same schedule times, including across daylight saving changes", async () => {
    const memory = createMemoryClient();
    const lines = ["0 3 * * *", "30 2 * * *", "*/20 1-3 * * sun", "0 0 31 * *", "15 10 13 * fri", "0 12 29 feb ?", "5/20 0 8 1 1-6/2 *"];
    const others = ["@weekly", "30 * * * *", "0 0 * * 5-7", "0 0 * * 7", "0 0 1 1", "0 24 * * *", "0 0 30 2 *", "0 5-3 * * *", "0 x * * *"];
    const zones = ["", "Europe/Berlin", "Australia/Lord_Howe", "Mars/Crater"];
    const from = Date.now() + 60_000; // skip the first minute, because the two servers create each schedule at different times
    const due = async (ns: Namespace, cron: string, zone: string) => {
      const name = `${cron} ${zone}`;
      try {
        await ns.schedules.put(name, { cron, zone, queue: "reports" });
        const { next } = await ns.schedules.get(name, { next: 100 });
        return [name, next.filter((date) => date.getTime() > from).slice(0, 90)];
      } catch (error) {
        return [name, error instanceof FlotillaError ? error.reason : error];
      }
    };
    const all = (ns: Namespace) => Promise.all(zones.flatMap((zone) => [...lines, ...others].map((line) => due(ns, line, zone))));
    assert.deepEqual(await all(memory), await all(client));
  });
});

async function all<T>(found: AsyncIterable<T>): Promise<T[]> {
  const list: T[] = [];
  for await (const one of found) {
    list.push(one);
  }
  return list;
}

/** Queues that are created with limits. */
const limited: Readonly<Record<string, QueueSettings>> = {
  shared: { inFlightMax: 4, groupInFlightMax: 1 },
  slow: { groupDeliveriesPerSecond: 1 / 86_000 },
};

/** A TTL and visibility timeout that cannot elapse during a random test run, even on a slow machine. */
const lastingMs = 3_600_000;

/** told is a JSON.stringify replacer. It converts bigints, and omits timestamps and lease IDs, which differ between servers. */
function told(field: string, value: unknown): unknown {
  return field === "since" || field === "lease" ? undefined : typeof value === "bigint" ? String(value) : value;
}

/** A Walk runs random operations in a namespace. The same seed produces the same operations. */
class Walk {
  readonly #ns: Namespace;
  #state: number;
  readonly #locks: Lock[] = [];
  readonly #led: Leadership[] = [];
  #instances: Registration[] = [];
  readonly #messages: [string, Message][] = [];
  /** The queues and IDs of the sent messages. */
  readonly #sent: [Queue, bigint][] = [];

  constructor(ns: Namespace, seed: number) {
    this.#ns = ns;
    this.#state = seed;
  }

  /** random returns a number in [0, bound). */
  #random(bound: number): number {
    this.#state = (Math.imul(this.#state, 1_664_525) + 1_013_904_223) >>> 0;
    return Math.floor((this.#state / 2 ** 32) * bound);
  }

  #one<T>(all: readonly T[]): T {
    return all[this.#random(all.length)] as T;
  }

  /** step runs one operation, and returns its description and result. */
  async step(): Promise<string> {
    const kinds = [
      () => this.#keys(),
      () => this.#leases(),
      () => this.#held(),
      () => this.#queues(),
      () => this.#documents(),
      () => this.#services(),
    ];
    const [name, run] = this.#one(kinds)();
    try {
      return `${name}: ${JSON.stringify(await run(), told)}`;
    } catch (error) {
      if (error instanceof FlotillaError) {
        return `${name}: error ${error.reason}`;
      }
      throw error;
    }
  }

  #keys(): [string, () => Promise<unknown>] {
    const { kv } = this.#ns;
    const [key, other, number] = [this.#one(["a", "b", "é"]), this.#one(["a", "b", "é"]), BigInt(this.#random(12))];
    const lock = this.#one(this.#locks);
    const orderBy = this.#one(["key", "value", "revision", "version", "createRevision"] as const);
    const options: PutOptions = this.#one([
      {},
      { ifAbsent: true },
      { ifExists: true, previous: true },
      { ifRevision: number },
      { lease: number % 4n },
      { keepLease: true },
      lock ? { fence: lock.fence } : {},
    ]);
    const tell = (entry: { key: string; text(): string; revision: bigint; version: bigint; lease: bigint | undefined } | undefined) =>
      entry && [entry.key, entry.text(), entry.revision, entry.version, entry.lease];
    return this.#one<[string, () => Promise<unknown>]>([
      [
        `put ${key} ${Object.keys(options)} ${number}`,
        async () => {
          const { revision, previous } = await kv.put(key, String(number), options);
          return [revision, tell(previous)];
        },
      ],
      [`get ${key} at ${number}`, async () => tell(await kv.get(key, { revision: number }))],
      [`delete ${key}`, async () => (await kv.delete(number > 6n ? key : { start: key })).deleted],
      [`range from ${key}`, async () => (await all(kv.range({ start: key }, { descending: number > 6n, limit: 2 }))).map(tell)],
      [`range by ${orderBy} from ${number}`, async () => (await all(kv.range({}, { orderBy, minRevision: number }))).map(tell)],
      [
        `transaction ${key} ${other}`,
        async () => {
          const steps = [{ put: key, value: "t" }, { get: key }, { delete: other }, { send: "plain", body: key }] as const;
          const { succeeded, revision, read } = await this.#ns.transaction({
            if: [{ key, exists: true }],
            do: steps,
            else: [{ get: other }],
          });
          return [succeeded, revision, read.flat().map(tell)];
        },
      ],
    ]);
  }

  #leases(): [string, () => Promise<unknown>] {
    const { leases } = this.#ns;
    const id = BigInt(this.#random(3) + 1);
    return this.#one<[string, () => Promise<unknown>]>([
      [`grant ${id}`, () => leases.grant(lastingMs + 500, { id })],
      [`revoke ${id}`, () => leases.revoke(id)],
      [`renew ${id}`, () => leases.keepAlive([id, 9n])],
      [`lease ${id}`, async () => (await leases.get(id)).keys],
    ]);
  }

  #held(): [string, () => Promise<unknown>] {
    const { locks, elections } = this.#ns;
    const name = this.#one(["x", "y"]);
    const options = this.#one([{}, { shared: true }, { permits: 2 }]);
    return this.#one<[string, () => Promise<unknown>]>([
      [
        `lock ${name} ${JSON.stringify(options)}`,
        async () => void this.#locks.push(await locks.tryAcquire(name, { ...options, ttlMs: lastingMs })),
      ],
      [`release`, async () => this.#locks.splice(this.#random(this.#locks.length), 1)[0]?.release()],
      [`who has ${name}`, async () => (await locks.get(name)).holders.map(({ shared }) => shared)],
      [`who leads ${name}`, async () => (await elections.leader(name))?.text],
      [`who leads z`, async () => (await elections.leader("z"))?.text],
      [
        `lead z`,
        async () => {
          const [leadership] = this.#led.splice(0);
          await (leadership ? leadership.release() : this.#led.push(await elections.campaign("z", name, { ttlMs: lastingMs })));
        },
      ],
      [`proclaim ${name}`, async () => this.#led[0]?.proclaim(name)],
      [`lock z`, async () => (await locks.tryAcquire("z")).release()],
    ]);
  }

  #queues(): [string, () => Promise<unknown>] {
    const name = this.#one(["plain", "ordered", "dead", ...Object.keys(limited)]);
    const queue = this.#ns.queue(name);
    const group = this.#one(["", "eve", "bob"]);
    const number = this.#random(100);
    const options: SendOptions = this.#one([
      {},
      { group },
      { group, priority: number % 11 },
      { dedupId: String(number % 3) },
      { group, uniqueKey: String(number % 3), uniqueUntil: "begun" },
      { uniqueKey: String(number % 3), uniqueUntil: "done" },
      { delayMs: 3_600_000 },
    ]);
    // Never change a queue's group limits: a real server applies such changes asynchronously, so the results could differ.
    const limits = limited[name] ?? this.#one([{}, { inFlightMax: 2 }]);
    const [of, message] = this.#one(this.#messages) ?? [];
    const nth = this.#random(this.#sent.length);
    const [sentTo = queue, id = 1_000_000n] = this.#sent[nth] ?? [];
    const send = async (how: SendOptions) => {
      const { id, duplicate } = await queue.send(String(number), how);
      this.#sent.push([queue, id]);
      return duplicate;
    };
    return this.#one<[string, () => Promise<unknown>]>([
      [`send ${number} to ${name} ${JSON.stringify(options)}`, () => send(options)],
      [`send ${number} to ${name}`, () => send({ group })],
      [
        `look at message ${nth}`,
        async () => {
          const found = await sentTo.message(id);
          return found && [found.message.text(), found.message.deliveries, found.state];
        },
      ],
      [`cancel message ${nth}`, () => sentTo.cancel(id)],
      [`put message ${nth} off ${number % 2}`, () => sentTo.reschedule(id, { delayMs: (number % 2) * lastingMs })],
      [`send message ${nth} on to ${name}`, () => sentTo.redriveMessage(id, { to: name })],
      [
        `receive from ${name}`,
        async () => {
          const messages = await queue.receive({ max: (number % 3) + 1, visibilityMs: lastingMs });
          this.#messages.push(...messages.map((one): [string, Message] => [name, one]));
          return messages.map((one) => [one.text(), one.deliveries, one.group, one.priority]);
        },
      ],
      [`ack ${message?.text()} of ${of}`, async () => message?.ack()],
      [`nack ${message?.text()} of ${of}`, async () => message?.nack({ untried: number > 50 })],
      [`extend ${message?.text()} of ${of}`, async () => message?.extend(lastingMs)],
      [
        `settings of ${name} ${JSON.stringify(limits)}`,
        () => queue.set({ fifo: name === "ordered", deliveriesMax: 2, deadLetterQueue: "dead", visibilityMs: lastingMs, ...limits }),
      ],
      [
        `how much is in ${name}`,
        async () => {
          const { ready, inFlight, delayed, dead, stopped, atLimit } = await queue.get();
          return [ready, inFlight, delayed, dead, stopped, atLimit];
        },
      ],
    ]);
  }

  #documents(): [string, () => Promise<unknown>] {
    const { configs } = this.#ns;
    const [name, number] = [this.#one(["limits", "colors"]), this.#random(6)];
    const [body, options] = this.#one<[string, PublishOptions]>([
      [`{"max":${number}}`, {}],
      [`{"max":${number}}`, { ifVersion: BigInt(number) }],
      [`max = ${number}`, { contentType: "toml" }],
      ["{", { contentType: this.#one(["json", "text", "neither"]) }],
    ]);
    return this.#one<[string, () => Promise<unknown>]>([
      [`publish ${name} ${body} ${Object.values(options)}`, () => configs.publish(name, body, options)],
      [`roll ${name} back to ${number}`, () => configs.rollback(name, number === 5 ? {} : { version: BigInt(number) })],
      [
        `config ${name}`,
        async () => {
          const found = await configs.get(name);
          return found && [found.version, found.text(), found.contentType];
        },
      ],
      [`delete ${name}`, () => configs.delete(name)],
    ]);
  }

  #services(): [string, () => Promise<unknown>] {
    const { registry } = this.#ns;
    const [id, service, address] = [
      this.#one(["a", "b"]),
      this.#one(["orders", "or.ders", "Orders"]),
      this.#one(["10.0.0.7", "::1", "host:80"]),
    ];
    const [zone, health] = [this.#one(["", "west"]), this.#one(["passing", "critical"] as const)];
    const instance = this.#one(this.#instances);
    return this.#one<[string, () => Promise<unknown>]>([
      [
        `register ${id} of ${service} at ${address} in ${zone}`,
        async () => {
          const registration = await registry.register({ id, service, address, zone, health, port: 80 }, { ttlMs: lastingMs });
          // A registration learns asynchronously that it has been replaced, so stop using the old registration now.
          this.#instances = this.#instances.filter(({ instance }) => instance.id !== id || instance.service !== service);
          this.#instances.push(registration);
        },
      ],
      [`instance is ${health}`, () => instance?.setHealth(health, zone) ?? Promise.resolve()],
      [`an operator sets ${id} of ${service} to ${health}`, () => registry.setHealth(service, id, health, address)],
      [`release an instance`, async () => this.#instances.splice(this.#random(this.#instances.length), 1)[0]?.release()],
      [`resolve ${service} in ${zone}, ${health}`, () => registry.resolve(service, { zone, healthy: health === "passing" })],
    ]);
  }
}
