import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { FlotillaError, type Instance, json, type Schema } from "@flotilla/client";
import { client, node } from "./node.js";
import { Relay } from "./relay.js";
import { shortTtlMs } from "./timing.js";

async function next<T>(states: AsyncGenerator<T>, wanted: (state: T) => boolean): Promise<T> {
  for (;;) {
    const { value, done } = await states.next();
    assert.ok(!done);
    if (wanted(value)) {
      return value;
    }
  }
}

describe("a service", () => {
  it("is resolved while it is registered", async () => {
    const states = client.registry.watch("orders");
    await next(states, (instances) => instances.length === 0);
    const registration = await client.registry.register({ service: "orders", address: "10.0.0.7", port: 8080, metadata: { tier: "gold" } });
    const [found] = await next(states, (instances: Instance[]) => instances.length === 1);
    assert.equal(found?.address, "10.0.0.7");
    assert.equal(found?.health, "passing");
    await registration.setHealth("critical", "no database");
    await next(states, (instances) => instances[0]?.healthNote === "no database");
    assert.deepEqual(await client.registry.resolve("orders", { healthy: true }), []);
    await registration.update({ port: 8081 });
    await next(states, (instances) => instances[0]?.port === 8081);
    await registration.release();
    await next(states, (instances) => instances.length === 0);
    await states.return();
  });

  it("re-registers after an outage, unless another instance has taken its ID", async () => {
    const relay = await Relay.start(node.url);
    const far = node.client(relay.url);
    const registration = await far.registry.register({ service: "far", id: "1", address: "a", port: 1 }, { ttlMs: shortTtlMs });
    const states = client.registry.watch("far");
    relay.lead("http://127.0.0.1:1");
    relay.cut();
    await next(states, (instances) => instances.length === 0);
    relay.lead(node.url);
    await next(states, (instances) => instances.length === 1);
    const other = await client.registry.register({ service: "far", id: "1", address: "b", port: 1 });
    await new Promise((resolve) => (registration.signal.aborted ? resolve(0) : registration.signal.addEventListener("abort", resolve)));
    assert.equal(registration.lost?.reason, "NAME_TAKEN");
    assert.equal((await client.registry.resolve("far"))[0]?.address, "b");
    await states.return();
    await other.release();
    far.close();
    await relay.stop();
  });
});

/** limits imitates a schema library's validator. */
const limits: Schema<{ max: number }> = {
  "~standard": {
    version: 1,
    validate: (value) => {
      const max = (value as { max?: unknown }).max;
      return typeof max === "number" ? { value: { max } } : { issues: [{ message: "expected a number", path: ["max"] }] };
    },
  },
};

describe("a configuration document", () => {
  it("is watched as a typed value, and invalid versions are ignored", async () => {
    await assert.rejects(
      client.configs.watch("limits", limits),
      (error) => error instanceof FlotillaError && error.reason === "CONFIG_NOT_FOUND",
    );
    await client.configs.publish("limits", "max: 1", { contentType: "yaml" });
    const errors: unknown[] = [];
    let told = () => {};
    const failed = new Promise<void>((resolve) => {
      told = resolve;
    });
    const watched = await client.configs.watch("limits", limits, {
      onError: (error) => {
        errors.push(error);
        told();
      },
    });
    assert.equal(watched.value.max, 1);
    await client.configs.publish("limits", json({ max: "many" }));
    await failed;
    assert.match(String(errors[0]), /version 2 of "limits" does not match the schema: max: expected a number/);
    assert.equal(watched.value.max, 1);
    const changed = new Promise<number>((resolve) => watched.onChange(({ max }) => resolve(max)));
    await client.configs.publish("limits", json({ max: 3 }), { comment: "more", ifVersion: 2n });
    assert.equal(await changed, 3);
    assert.equal(watched.version, 3n);
    await watched.release();
    assert.equal(await client.configs.rollback("limits", { version: 1n }), 4n);
    assert.deepEqual((await client.configs.get("limits"))?.json(), { max: 1 });
    assert.equal(await client.configs.delete("limits"), true);
    assert.equal(await client.configs.get("limits"), undefined);
  });
});

describe("a schedule", () => {
  it("sends messages when it is due", async () => {
    const due = await client.schedules.put("nightly", { cron: "30 2 * * *", zone: "Europe/Berlin", queue: "reports", body: "all" });
    assert.equal(due?.getUTCMinutes(), 30);
    await client.schedules.put("often", { everyMs: 1000, queue: "ticks", body: "tick" });
    await client.schedules.run("nightly");
    const [message] = await client.queue("reports").receive();
    assert.equal(message?.text(), "all");
    const ended = new AbortController();
    await client.queue("ticks").consume(() => ended.abort(), { signal: ended.signal });
    const names = [];
    for await (const { name, when } of client.schedules.list()) {
      names.push([name, when]);
    }
    assert.deepEqual(names, [
      ["nightly", { cron: "30 2 * * *" }],
      ["often", { everyMs: 1000 }],
    ]);
    await client.schedules.pause("often");
    assert.equal((await client.schedules.get("often")).paused, true);
    assert.ok((await client.schedules.runs("often")).length > 0);
    assert.equal(await client.schedules.delete("often"), true);
  });
});
