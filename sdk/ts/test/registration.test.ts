import assert from "node:assert/strict";
import { describe, it } from "node:test";
import type { Namespace } from "@flotilla/client";
import { client } from "./node.js";

/** space creates a separate namespace, so that the instance's lease is the only lease in it. */
async function space(name: string): Promise<Namespace> {
  await client.tenant.createNamespaces([name]);
  return client.namespace(name);
}

/** loseLeases revokes all leases without notifying their holders. */
async function loseLeases(ns: Namespace): Promise<void> {
  for await (const id of ns.leases.list()) {
    await ns.leases.revoke(id);
  }
}

describe("an instance whose lease is lost", () => {
  it("is re-registered with the health status set in the meantime", async () => {
    const ns = await space("lost-health");
    const registration = await ns.registry.register({ service: "orders", address: "10.0.0.7", port: 80 }, { ttlMs: 60_000 });
    await loseLeases(ns);
    await registration.setHealth("warning", "little memory");
    for await (const [instance] of ns.registry.watch("orders")) {
      if (instance !== undefined) {
        assert.equal(instance.health, "warning");
        assert.equal(instance.healthNote, "little memory");
        break;
      }
    }
    assert.equal(registration.signal.aborted, false);
    await registration.release();
    assert.deepEqual(await ns.registry.resolve("orders"), []);
  });

  it("is re-registered with the updates made in the meantime", async () => {
    const ns = await space("lost-update");
    const registration = await ns.registry.register({ service: "orders", address: "10.0.0.7", port: 80 }, { ttlMs: 60_000 });
    await registration.setHealth("warning", "little memory");
    await loseLeases(ns);
    await registration.update({ port: 81 });
    for await (const [instance] of ns.registry.watch("orders")) {
      if (instance !== undefined) {
        assert.equal(instance.port, 81);
        assert.equal(instance.healthNote, "little memory", "the note is not lost with the lease");
        break;
      }
    }
    await registration.release();
  });
});
