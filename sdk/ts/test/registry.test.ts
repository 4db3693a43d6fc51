import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, type Server } from "node:http";
import { type AddressInfo, connect } from "node:net";
import { describe, it } from "node:test";
import { type Instance, pick } from "@flotilla/client";
import { client, node } from "./node.js";
import { all, refused } from "./refused.js";
import { eventually } from "./timing.js";

function ended(signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => (signal.aborted ? resolve() : signal.addEventListener("abort", () => resolve(), { once: true })));
}

describe("services", () => {
  it("are listed with their settings", async () => {
    const one = await client.registry.register({ service: "list-a", address: "10.0.0.7", port: 80 });
    const other = await client.registry.register({ service: "list-a", address: "10.0.0.8", port: 80, health: "critical" });
    await client.registry.set("list-b", { keepPercent: 30, keepForMs: 60_000 });
    assert.deepEqual(await all(client.registry.services({ prefix: "list-" })), [
      { name: "list-a", instances: 2, healthy: 1, settings: { keepPercent: 0 } },
      { name: "list-b", instances: 0, healthy: 0, settings: { keepPercent: 30, keepForMs: 60_000 } },
    ]);
    await client.registry.set("list-b", {});
    assert.equal((await all(client.registry.services({ prefix: "list-" }))).length, 1, "an empty service must not be listed");
    await refused(client.registry.set("list-b", { keepPercent: 101 }), "INVALID_FIELD");
    await refused(client.registry.register({ service: "No Name", address: "a", port: 1 }), "INVALID_FIELD");
    await one.release();
    await other.release();
  });
});

describe("an instance of another process", () => {
  it("can be marked critical and deregistered", async () => {
    const registration = await client.registry.register({ service: "theirs", id: "1", address: "10.0.0.7", port: 80 });
    await client.registry.setHealth("theirs", "1", "critical", "to be looked at");
    await registration.setHealth("passing"); // the override hides this
    const [found] = await client.registry.resolve("theirs");
    assert.deepEqual([found?.health, found?.healthNote, found?.weight], ["critical", "to be looked at", 100]);
    assert.ok((found?.since?.getTime() ?? 0) > Date.now() - 60_000);
    assert.equal(await client.registry.deregister("theirs", "1"), true);
    await ended(registration.signal);
    assert.equal(registration.lost?.reason, "INSTANCE_NOT_FOUND");
    assert.equal(await client.registry.deregister("theirs", "1"), false);
    await client.registry.setHealth("theirs", "1", "passing"); // lifts the override, which has outlived the instance
    await refused(client.registry.setHealth("theirs", "1", "passing"), "INSTANCE_NOT_FOUND");
    await refused(registration.setHealth("passing"), "INSTANCE_NOT_FOUND");
  });

  it("can be attached to an existing lease", async () => {
    const lease = await client.leases.hold(60_000);
    const registration = await client.registry.register({ service: "leased", address: "10.0.0.7", port: 80 }, { lease });
    assert.equal((await client.registry.resolve("leased"))[0]?.lease, lease.id);
    await lease.release();
    await ended(registration.signal);
    assert.equal(registration.lost, undefined, "a deliberate release must not be reported as a loss");
    assert.deepEqual(await client.registry.resolve("leased"), []);
    await refused(client.registry.register({ service: "leased", address: "10.0.0.7", port: 80 }, { lease }), "LEASE_NOT_FOUND");
  });
});

describe("pick", () => {
  const instance = (id: string, rest: Partial<Instance> = {}): Instance => ({
    ...{ service: "s", id, address: "a", port: 1, zone: "", weight: 100, version: "", metadata: {}, health: "passing" },
    ...{ healthNote: "", since: undefined, lease: 1n, doubtful: false },
    ...rest,
  });

  it("prefers the local zone, and skips critical instances", () => {
    const far = instance("far", { zone: "b" });
    const near = instance("near", { zone: "a" });
    const ill = instance("ill", { zone: "a", health: "critical" });
    for (let i = 0; i < 50; i++) {
      assert.equal(pick([far, ill, near], { zone: "a" }), near);
      assert.equal(pick([far, ill], { zone: "a" }), far);
      assert.notEqual(pick([far, ill, near]), ill);
    }
    assert.equal(pick([ill]), undefined);
    assert.equal(pick([]), undefined);
  });

  it("spills over from a small zone, and rarely picks doubtful instances", () => {
    const near = instance("near", { zone: "a" });
    const doubtful = instance("doubtful", { zone: "b", doubtful: true });
    const all = [near, doubtful, ...Array.from({ length: 19 }, (_, i) => instance(`${i}`, { zone: "b" }))];
    const picked = Array.from({ length: 10_000 }, () => pick(all, { zone: "a" }));
    const nears = picked.filter((one) => one === near).length;
    assert.ok(nears > 1700 && nears < 2300, `${nears} of 10,000`);
    assert.ok(picked.filter((one) => one === doubtful).length < 40);
  });

  it("respects the weights", () => {
    const light = instance("light", { weight: 1 });
    const heavy = instance("heavy", { weight: 999 });
    const heavies = Array.from({ length: 1000 }, () => pick([light, heavy])).filter((one) => one === heavy).length;
    assert.ok(heavies > 900, `${heavies} of 1,000`);
  });
});

/** serve starts a server that responds with a name and an echo of the request. */
async function serve(name: string): Promise<{ server: Server; port: number }> {
  const server = createServer(async (request, response) => {
    const chunks: Buffer[] = [];
    for await (const chunk of request) {
      chunks.push(chunk);
    }
    response.setHeader("Connection", "close").end(`${name} ${request.method} ${request.url} ${Buffer.concat(chunks)}`);
  });
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  return { server, port: (server.address() as AddressInfo).port };
}

describe("a cache of services", () => {
  it("routes requests to instances, and skips an unreachable instance", async () => {
    const { server, port } = await serve("seven");
    // The test needs a port that refuses connections. The local port of an open connection has no listener, and the OS does not assign it
    // to another process.
    const reserved = connect(port, "127.0.0.1").unref();
    await once(reserved, "connect");
    const closedPort = (reserved.address() as AddressInfo).port;
    const registrations = [
      await client.registry.register({ service: "web", address: "127.0.0.1", port }),
      await client.registry.register({ service: "web", address: "127.0.0.1", port: closedPort }),
    ];
    using services = client.registry.cache();
    for (let i = 0; i < 20; i++) {
      const response = await services.fetch("http://web/orders?id=7", { method: "POST", body: "new" });
      assert.equal(await response.text(), "seven POST /orders?id=7 new");
    }
    const request = new Request("http://web/orders", { headers: { accept: "text/plain" } });
    assert.equal(await (await services.fetch(request)).text(), "seven GET /orders ");
    await assert.rejects(services.fetch("http://nobody/"), /"nobody" has no healthy instance/);
    for (const registration of registrations) {
      await registration.release();
    }
    reserved.destroy();
    await new Promise((resolve) => server.close(resolve));
  });

  it("ejects an instance that times out, and leaves its zone", async () => {
    const { server, port } = await serve("far");
    let caller = new AbortController();
    let timeouts = 0;
    const silent = createServer(() => {
      timeouts++;
      caller.abort(new DOMException("the test's deadline has passed", "TimeoutError"));
    });
    await once(silent.listen(0, "127.0.0.1"), "listening");
    const instance = { service: "zoned", address: "127.0.0.1" };
    const registrations = [
      await client.registry.register({ ...instance, port, zone: "b" }),
      await client.registry.register({ ...instance, port: (silent.address() as AddressInfo).port, zone: "a" }),
    ];
    using services = client.registry.cache({ zone: "a" });
    await assert.rejects(services.fetch("http://zoned/", { signal: caller.signal }), { name: "TimeoutError" });
    for (let i = 0; i < 20; i++) {
      caller = new AbortController();
      const response = await services.fetch("http://zoned/", { signal: caller.signal }).catch(() => undefined);
      await response?.text();
    }
    assert.ok(timeouts < 5, `${timeouts} of 21 calls timed out`);
    for (const registration of registrations) {
      await registration.release();
    }
    silent.close().closeAllConnections();
    server.close();
  });

  it("does not eject an instance for a deadline that passed before the call", async () => {
    const [near, far] = [await serve("near"), await serve("far")];
    const instance = { service: "late", address: "127.0.0.1" };
    const registrations = [
      await client.registry.register({ ...instance, port: near.port, zone: "a" }),
      await client.registry.register({ ...instance, port: far.port, zone: "b" }),
    ];
    using services = client.registry.cache({ zone: "a" });
    const expired = AbortSignal.abort(new DOMException("the test's deadline has passed", "TimeoutError"));
    try {
      for (let i = 0; i < 20; i++) {
        assert.match(await (await services.fetch("http://late/")).text(), /^near/);
        await assert.rejects(services.fetch("http://late/", { signal: expired }));
      }
    } finally {
      for (const registration of registrations) {
        await registration.release();
      }
      near.server.close().closeAllConnections();
      far.server.close().closeAllConnections();
    }
  });

  it("resolves from memory, and stays current", async () => {
    const far = node.client();
    const services = far.registry.cache({ zone: "a" });
    assert.equal(await services.pick("kept"), undefined);
    const registration = await client.registry.register({ service: "kept", address: "10.0.0.7", port: 80 });
    await eventually(async () => (await services.pick("kept")) !== undefined);
    assert.equal((await services.instances("kept"))[0]?.address, "10.0.0.7");
    services.close();
    await refused(services.instances("kept"), "CLOSED");
    far.close();
    await registration.release();
  });
});
