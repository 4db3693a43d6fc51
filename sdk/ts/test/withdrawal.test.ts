import assert from "node:assert/strict";
import { it } from "node:test";
import { setImmediate } from "node:timers/promises";
import type { Client } from "@flotilla/client";
import { patienceMs } from "./timing.js";

// Two clients can share an in-memory server only through internal constructors. The type declarations omit those, hence the casts.
const { Server } = (await import("../dist/memory/server.js")) as unknown as { Server: new () => object };
const { MemoryClient } = (await import("../dist/memory.js")) as unknown as { MemoryClient: new (server: object) => Client };

it("withdraws a client's election candidates when the client closes", { timeout: patienceMs }, async (t) => {
  // A closing client spends at most two seconds on leaving its elections. A fake clock keeps a slow machine from exceeding that limit.
  t.mock.timers.enable({ apis: ["setTimeout", "Date"] });
  t.mock.method(performance, "now", () => Date.now());
  const ttlMs = 3_600_000;
  const server = new Server();
  using leader = new MemoryClient(server);
  const waiters = async () => (await leader.locks.get("standby", { signal: t.signal }))?.waiters;
  await leader.elections.campaign("standby", "a", { ttlMs });
  for (const dedicated of [true, false]) {
    const standby = new MemoryClient(server);
    const waiting = standby.elections.campaign("standby", "b", dedicated ? { ttlMs } : { lease: await standby.leases.hold(ttlMs) });
    while ((await waiters()) !== 1) {
      await setImmediate();
    }
    standby.close();
    const rejected = assert.rejects(waiting).then(() => true);
    while (!(await Promise.race([rejected, setImmediate(false, { signal: t.signal })]))) {
      t.mock.timers.tick(1);
    }
    assert.equal(await waiters(), 0);
  }
});
