import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { describe, it } from "node:test";
import {
  type Change,
  FlotillaError,
  type Instance,
  type Leadership,
  type Lease,
  type Lock,
  type Message,
  type Namespace,
  type PutOptions,
  type Registration,
} from "@flotilla/client";
import { createMemoryClient } from "@flotilla/client/testing";
import { ExpiryScenario } from "./expiry-scenario.js";
import { JobScenario } from "./job-scenario.js";
import { client, newTenant } from "./node.js";
import { all } from "./refused.js";
import { TenantScenario } from "./tenant-scenario.js";
import { eventually } from "./timing.js";

/** The shared scenarios that every SDK must pass. See sdk/scenarios. */
const dir = join(import.meta.url.replace("file://", ""), "../../../scenarios");

describe("the scenarios of all SDKs", () => {
  for (const file of readdirSync(dir).filter((name) => name.endsWith(".txt"))) {
    it(file, async () => {
      const name = file.replace(".txt", "");
      await client.tenant.createNamespaces([name]);
      await follow(file, new Typist(client.namespace(name)));
    });
    it(`${file} in memory`, () => follow(file, new Typist(createMemoryClient())));
  }
  for (const file of readdirSync(join(dir, "jobs"))) {
    it(`jobs/${file}`, async () => {
      const name = `jobs-${file.replace(".txt", "")}`;
      await client.tenant.createNamespaces([name]);
      await follow(join("jobs", file), new JobScenario(client.namespace(name)));
    });
  }
  for (const file of readdirSync(join(dir, "tenant"))) {
    it(`tenant/${file}`, async (t) => {
      const own = (await newTenant()).client();
      t.after(() => own.close());
      await follow(join("tenant", file), new TenantScenario(own));
    });
  }
});

/** Runs a scenario file, and compares the result of each line. */
async function follow(file: string, typist: Typist | TenantScenario | JobScenario): Promise<void> {
  const lines = readFileSync(join(dir, file), "utf8").split("\n");
  for (let i = 0; i < lines.length; i++) {
    const line = lines[i] ?? "";
    if (line === "" || line.startsWith("#")) {
      continue;
    }
    const at = i + 1;
    const wanted: string[] = [];
    while (lines[i + 1]?.startsWith("=")) {
      wanted.push(lines[++i]?.slice(1).trim() ?? "");
    }
    assert.deepEqual(await typist.do(line), wanted, `${file}:${at}: ${line}`);
  }
}

const instance = ({ address, port, health }: Instance) => `${address}:${port} ${health}`;

type Held = Lease | Lock | Leadership | Message | Registration;

const optionNames = [
  ...["if", "at", "start", "end", "limit", "from", "count", "ttl", "lease", "fence", "permits"],
  ...["dedup", "unique", "until", "priority", "group", "delay", "every", "type", "expect", "version", "zone"],
];

/** A Typist runs the lines of a scenario as SDK calls. */
class Typist {
  readonly #ns: Namespace;
  readonly #held = new Map<string, Held>();
  /** The IDs of the sent messages. */
  readonly #numbers = new Map<string, bigint>();
  /** The pending lock acquisitions. */
  readonly #lines = new Map<string, Promise<Lock>>();
  readonly #expiry: ExpiryScenario;

  constructor(ns: Namespace) {
    this.#expiry = new ExpiryScenario(ns);
    this.#ns = ns;
  }

  /** do runs a line and returns its result. */
  async do(line: string): Promise<string[]> {
    const words: string[] = [];
    const options: Record<string, string> = {};
    const fields = line.split(/\s+/);
    for (let i = 0; i < fields.length; i++) {
      const field = fields[i] ?? "";
      const [name = ""] = field.split("=", 1);
      if (field === "as") {
        options["as"] = fields[++i] ?? "";
      } else if (field !== name && optionNames.includes(name)) {
        options[name] = field.slice(name.length + 1);
      } else {
        words.push(field);
      }
    }
    try {
      const told = (await this.#expiry.call(words, options)) ?? (await this.#call(words, options));
      return typeof told === "string" ? [told] : told;
    } catch (error) {
      if (error instanceof FlotillaError) {
        return [`error ${error.reason}`];
      }
      throw error;
    }
  }

  #keep(options: Record<string, string>, held: Held, told: string): string {
    this.#held.set(options["as"] ?? "", held);
    return told;
  }

  #named<T extends Held>(name: string): T {
    return this.#held.get(name) as T;
  }

  async #call(words: string[], options: Record<string, string>): Promise<string | string[]> {
    const ns = this.#ns;
    const [verb, name = "", value = "", third = ""] = words;
    const all = async <T>(found: AsyncIterable<T>, tell: (one: T) => string, most = Number.POSITIVE_INFINITY) => {
      const lines: string[] = [];
      for await (const one of found) {
        lines.push(tell(one));
        if (lines.length === most) {
          break;
        }
      }
      return lines;
    };
    const ttl = options["ttl"] ? { ttlMs: Number(options["ttl"]) * 1000 } : {};
    switch (verb) {
      case "put": {
        const { if: condition, lease, fence } = options;
        const put: PutOptions = {
          ...(condition === "absent" && { ifAbsent: true }),
          ...(condition === "exists" && { ifExists: true }),
          ...(condition?.match(/^\d+$/) && { ifRevision: BigInt(condition) }),
          ...(lease && { lease: this.#named<Lease>(lease).id }),
          ...ttl,
          ...(fence && { fence: this.#named<Lock>(fence).fence }),
        } as PutOptions;
        return `revision ${(await ns.kv.put(name, value, put)).revision}`;
      }
      case "add": {
        const { value: sum, revision } = await ns.kv.add(
          name,
          BigInt(value),
          options["if"] === "exists" ? { ifExists: true, ...ttl } : ttl,
        );
        return `${sum} at revision ${revision}`;
      }
      case "get": {
        const found = await ns.kv.get(name, options["at"] ? { revision: BigInt(options["at"]) } : {});
        return found ? `${found.text()} at revision ${found.revision}, version ${found.version}` : "nothing";
      }
      case "ttl": {
        const lease = (await ns.kv.get(name))?.lease;
        return lease ? String((await ns.leases.get(lease)).ttlMs / 1000) : "none";
      }
      case "range": {
        const range = { ...(options["limit"] && { limit: Number(options["limit"]) }), descending: value === "descending" };
        const { start = "", end } = options;
        return all(ns.kv.range(end ? { start, end } : { prefix: name }, range), (entry) => `${entry.key} ${entry.text()}`);
      }
      case "count":
        return String(await ns.kv.count({ prefix: name }));
      case "swap": {
        const swap = await ns.transaction({ if: [{ key: name, value }], do: [{ put: name, value: third }] });
        return swap.succeeded ? "done" : "not done";
      }
      case "claim": {
        const claim = { if: [{ key: name, exists: false }], do: [{ put: name, value, ...ttl }], else: [{ get: name }] } as const;
        const { succeeded, read } = await ns.transaction(claim);
        return succeeded ? "done" : (read.flat()[0]?.text() ?? "nothing");
      }
      case "delete":
        return `${(await ns.kv.delete(name, options["if"] ? { ifRevision: BigInt(options["if"]) } : {})).deleted} removed`;
      case "remove":
        return `${(await ns.kv.delete({ prefix: name })).deleted} removed`;
      case "watch": {
        const changes = ns.kv.watch({ prefix: name }, { from: BigInt(options["from"] ?? 0) });
        const tell = (change: Change) =>
          [change.expired ? "expire" : change.type, change.key, ...(change.entry ? [change.entry.text()] : [])].join(" ");
        return all(changes, tell, Number(options["count"]));
      }
      case "compact":
        await ns.kv.compact(BigInt(name));
        return "done";
      default:
        return (await this.#hold(words, options)) ?? this.#deliver(words, options);
    }
  }

  /** hold runs the lease, lock and election commands. It returns undefined for other commands. */
  async #hold([verb, name = "", value = ""]: string[], options: Record<string, string>): Promise<string | undefined> {
    const ns = this.#ns;
    switch (verb) {
      case "lease":
        return this.#keep(options, await ns.leases.hold(Number(name) * 1000), "done");
      case "lock":
        return this.#keep(
          options,
          await ns.locks.acquire(name, options["lease"] ? { lease: this.#named<Lease>(options["lease"]) } : {}),
          "held",
        );
      case "trylock": {
        const how = { shared: value === "shared", ...(options["permits"] && { permits: Number(options["permits"]) }) };
        return this.#keep(options, await ns.locks.tryAcquire(name, how), "held");
      }
      case "line":
        this.#lines.set(options["as"] ?? "", ns.locks.acquire(name));
        await eventually(async () => (await ns.locks.get(name)).waiters !== 0);
        return "waits";
      case "got":
        return this.#keep({ as: name }, (await this.#lines.get(name)) as Lock, "held");
      case "holders": {
        const { holderCount, waiters } = await ns.locks.get(name);
        return `${holderCount} hold, ${waiters} wait`;
      }
      case "force":
        return `${(await ns.locks.forceRelease(name)).length} put out`;
      case "lost": {
        const { signal } = this.#named<Lock>(name);
        await new Promise((resolve) => (signal.aborted ? resolve(0) : signal.addEventListener("abort", resolve)));
        return this.#named<Lock>(name).lost?.reason ?? "given back";
      }
      case "campaign":
        return this.#keep(options, await ns.elections.campaign(name, value), "leads");
      case "trycampaign":
        return this.#keep(options, await ns.elections.tryCampaign(name, value), "leads");
      case "proclaim":
        await this.#named<Leadership>(name).proclaim(value);
        return "done";
      case "leader":
        return (await ns.elections.leader(name))?.text ?? "nobody";
      case "keysof":
        return (await ns.leases.get(this.#named<Lease>(name).id)).keys.join(" ");
      case "leases":
        return String((await all(ns.leases.list())).length);
      case "loseleases":
        for (const id of await all(ns.leases.list())) {
          await ns.leases.revoke(id);
        }
        return "done";
      case "release":
        await this.#named<Lease>(name).release();
        return "done";
      default:
        return undefined;
    }
  }

  /** deliver runs the queue, schedule, service, configuration and work group commands. */
  async #deliver([verb, name = "", value = "", third = ""]: string[], options: Record<string, string>): Promise<string | string[]> {
    const ns = this.#ns;
    switch (verb) {
      case "send": {
        const { dedup, unique, until, delay, group = "", priority = 0 } = options;
        const send = {
          ...(unique && { uniqueKey: unique, uniqueUntil: until === "begun" ? ("begun" as const) : ("done" as const) }),
          ...(dedup && { dedupId: dedup }),
          ...(delay && { delayMs: Number(delay) * 1000 }),
          group,
          priority: Number(priority),
        };
        const { id, duplicate } = await ns.queue(name).send(value, send);
        this.#numbers.set(options["as"] ?? "", id);
        return duplicate ? "duplicate" : "sent";
      }
      case "sendall":
        return `${(await ns.queue(name).sendAll([value, third])).filter(({ error }) => !error).length} sent`;
      case "peek":
        return (await ns.queue(name).peek()).map((message) => message.text());
      case "queues":
        return (await all(ns.queues({ prefix: name }))).map((queue) => `${queue.name} ${queue.ready} ready`);
      case "stats": {
        const { ready, inFlight, delayed } = await ns.queue(name).get();
        return `${ready} ready, ${inFlight} in flight, ${delayed} delayed`;
      }
      case "purge":
        return `${await ns.queue(name).purge()} removed`;
      case "fifo":
        await ns.queue(name).set({ fifo: true });
        return "done";
      case "deadafter":
        await ns.queue(name).set({ deliveriesMax: Number(value), deadLetterQueue: third });
        return "done";
      case "redrive":
        return `${await ns.queue(name).redrive()} moved`;
      case "receive": {
        const [message] = await ns.queue(name).receive();
        return message ? this.#keep(options, message, `${message.text()}, delivery ${message.deliveries}`) : "nothing";
      }
      case "ack":
        await this.#named<Message>(name).ack();
        return "done";
      case "nack":
        await this.#named<Message>(name).nack();
        return "done";
      case "finish": {
        const message = this.#named<Message>(name);
        await ns.transaction({ do: [{ ack: message }, { put: value, value: message.body }, { send: value, body: message.body }] });
        return "done";
      }
      case "schedule":
        await ns.schedules.put(name, { everyMs: Number.parseInt(options["every"] ?? "", 10) * 3_600_000, queue: value, body: third });
        return "done";
      case "run":
        await ns.schedules.run(name);
        return "done";
      case "unschedule":
        await ns.schedules.delete(name);
        return "done";
      case "pause":
        await ns.schedules.pause(name);
        return "done";
      case "resume":
        await ns.schedules.resume(name);
        return "done";
      case "schedules":
        return (await all(ns.schedules.list({ prefix: name }))).map((one) => `${one.name} to ${one.queue}${one.paused ? ", pauses" : ""}`);
      case "runs":
        return (await ns.schedules.runs(name)).map(
          ({ messageId, manual, going }) => `${messageId ? "sent" : "left out"}${manual ? ", asked for" : ""}${going ? ", going on" : ""}`,
        );
      case "register": {
        const said = { service: name, address: value, port: Number(third), zone: options["zone"] ?? "" };
        return this.#keep(options, await ns.registry.register(said), "done");
      }
      case "health":
        await this.#named<Registration>(name).setHealth("critical");
        return "done";
      case "resolve":
        return (await ns.registry.resolve(name, { healthy: value === "healthy", zone: options["zone"] ?? "" })).map(instance).toSorted();
      case "found":
        for await (const found of ns.registry.watch(name)) {
          if (found.length > 0) {
            return found.map(instance);
          }
        }
        return "nothing";
      case "services":
        return (await all(ns.registry.services({ prefix: name }))).map(
          (service) => `${service.name} ${service.instances} instance, ${service.healthy} healthy`,
        );
      case "history":
        return (await all(ns.configs.history(name))).map(({ version }) => `version ${version}`);
      case "publish":
        return `version ${await ns.configs.publish(name, value, {
          contentType: options["type"] ?? "json",
          ...(options["expect"] && { ifVersion: BigInt(options["expect"]) }),
        })}`;
      case "rollback":
        return `version ${await ns.configs.rollback(name, { version: BigInt(value) })}`;
      case "config": {
        const served = await ns.configs.get(name, options["version"] ? { version: BigInt(options["version"]) } : {});
        return served ? `${JSON.stringify(served.json())} of version ${served.version}` : "nothing";
      }
      case "configs":
        return (await all(ns.configs.list({ prefix: name }))).map((one) => `${one.name} version ${one.newest}`);
      case "forget":
        return (await ns.configs.delete(name)) ? "done" : "nothing";
      case "groups":
        return (await all(ns.workGroups.list({ prefix: name }))).map(
          (one) => `${one.name} ${one.settings.partitions} partitions, ${one.workerCount} workers`,
        );
      case "dissolve":
        return (await ns.workGroups.delete(name)) ? "done" : "nothing";
      case "work":
        return this.#work(name, Number(value));
      default:
        return this.#direct([verb ?? "", name, value, third], options);
    }
  }

  /** direct runs the commands that control a queue's delivery, and those that address a message by ID. */
  async #direct([verb, name = "", value = "", third = ""]: string[], options: Record<string, string>): Promise<string | string[]> {
    const queue = this.#ns.queue(name);
    const id = this.#numbers.get(value) ?? 0n;
    switch (verb) {
      case "limit":
        await queue.set({ inFlightMax: Number(value), deliveriesPerSecond: Number(third) });
        return "done";
      case "bury":
        await this.#named<Message>(name).nack({ deadLetter: true, reason: value });
        return "done";
      case "letters":
        return (await queue.peek()).map((letter) => `${letter.text()} from ${letter.deadFrom}, ${letter.reason}`);
      case "revive":
        await queue.redriveMessage(id);
        return "done";
      case "look": {
        const found = await queue.message(id);
        return found ? `${found.message.text()}, ${found.state}` : "nothing";
      }
      case "postpone":
        await queue.reschedule(id, { delayMs: Number(options["delay"] ?? 0) * 1000 });
        return "done";
      case "cancel":
        await queue.cancel(id);
        return "done";
      default:
        throw new Error(`there is no ${verb}`);
    }
  }

  /** work joins a work group, and runs until it owns all partitions. */
  async #work(group: string, partitions: number): Promise<string> {
    const ended = new AbortController();
    const numbers: number[] = [];
    const work = async ({ number }: { number: number }, signal: AbortSignal) => {
      if (numbers.push(number) === partitions) {
        ended.abort();
      }
      await new Promise((resolve) => (signal.aborted ? resolve(0) : signal.addEventListener("abort", resolve)));
    };
    await this.#ns.workGroups.run(group, work, { partitions, signal: ended.signal });
    return numbers.toSorted().join(" ");
  }
}
