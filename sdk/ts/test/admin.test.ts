import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { createClient } from "@flotilla/client";
import { client, node } from "./node.js";
import { all, refused } from "./refused.js";

const day = 86_400_000;

describe("a tenant", () => {
  it("lists and rotates API keys", async () => {
    const permissions = [{ actions: ["read", "queue-send"] as const, namespace: "default", prefix: "a/" }, { actions: ["lock"] as const }];
    const bytes = { actions: ["read"] as const, prefix: Uint8Array.of(255, 0) };
    const expires = new Date(Math.floor(Date.now() / 1000) * 1000 + 10 * day);
    const made = await client.tenant.createApiKey({ description: "jobs", permissions: [...permissions, bytes], expires });
    const find = async (id: string) => (await client.tenant.apiKeys()).find((key) => key.id === id);
    const found = await find(made.id);
    assert.deepEqual([found?.description, found?.expires, found?.lastUsedAt], ["jobs", expires, undefined]);
    assert.deepEqual(found?.permissions, [...permissions, bytes]);
    const rotated = await client.tenant.rotateApiKey(made.id, { overlapMs: day });
    assert.ok(Math.abs((rotated.formerExpires?.getTime() ?? 0) - Date.now() - day) < 60_000);
    assert.equal((await find(made.id))?.replacedBy, rotated.id);
    assert.deepEqual((await find(rotated.id))?.permissions, found?.permissions);
    const other = createClient({ url: node.url, apiKey: rotated.secret });
    assert.equal(await other.kv.get("a/1"), undefined);
    await refused(other.tenant.apiKeys(), "PERMISSION_DENIED");
    other.close();
    await refused(client.tenant.rotateApiKey("nobody"), "INVALID_FIELD");
    await refused(client.tenant.rotateApiKey(rotated.id, { overlapMs: 31 * day }), "INVALID_FIELD");
    await client.tenant.revokeApiKey(rotated.id);
    await refused(client.tenant.rotateApiKey(rotated.id), "API_KEY_NOT_FOUND");
  });

  it("manages namespaces, origins and issuers, and reports usage", async () => {
    const [first] = await all(client.tenant.namespaceInfos());
    assert.equal(first?.name, "default");
    assert.ok((first?.createdAt?.getTime() ?? 0) > Date.now() - day);
    assert.deepEqual(await client.tenant.origins(), []);
    assert.deepEqual(await client.tenant.setOrigins(["https://App.example.com:443"]), ["https://app.example.com"]);
    assert.deepEqual(await client.tenant.origins(), ["https://app.example.com"]);
    await refused(client.tenant.setOrigins(["app"]), "INVALID_FIELD");
    const rules = [{ claims: { sub: "repo:shop/*" }, permissions: [{ actions: ["config-publish"] as const }] }];
    const jwks = JSON.stringify({
      keys: [{ kty: "OKP", crv: "Ed25519", kid: "1", alg: "EdDSA", use: "sig", x: "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo" }],
    });
    await client.tenant.setIssuer("ci", { issuer: "https://ci.example.com", jwks, rules });
    const [issuer] = await client.tenant.issuers();
    assert.deepEqual([issuer?.name, issuer?.issuer, issuer?.unreachable], ["ci", "https://ci.example.com", false]);
    assert.deepEqual(issuer?.rules, rules);
    await client.tenant.deleteIssuer("ci");
    assert.deepEqual(await client.tenant.issuers(), []);
    await refused(client.tenant.setIssuer("ci", { issuer: "http://ci.example.com", jwks, rules }), "INVALID_FIELD");
    const now = new Date();
    assert.ok(Array.isArray(await client.tenant.usageByHour(new Date(now.getTime() - day), now)));
    await refused(client.tenant.usageByHour(new Date(now.getTime() - 40 * day), now), "INVALID_FIELD");
  });
});

describe("a work group", () => {
  it("is created and listed with its settings", async () => {
    const settings = { partitions: 3, graceMs: 60_000, progressWithinMs: 5000 };
    await client.workGroups.set("g/set", settings);
    assert.deepEqual(await client.workGroups.info("g/set"), {
      ...{ name: "g/set", settings, workerCount: 0, workers: [], free: [0, 1, 2] },
    });
    assert.equal(await client.workGroups.info("g/none"), undefined);
    assert.deepEqual(await all(client.workGroups.list({ prefix: "g/" })), [{ name: "g/set", settings, workerCount: 0 }]);
    const nothing = () => {};
    await refused(client.workGroups.run("g/set", nothing, { partitions: 4 }), "WORK_GROUP_DIFFERS");
    await refused(client.workGroups.run("g/set", nothing, { ttlMs: 10_000, noticeMs: 5001 }), "INVALID_FIELD");
    await refused(client.workGroups.set("g/set", { partitions: 0 }), "INVALID_FIELD");
  });

  it("reserves a stopped worker's partitions for the grace period, unless the worker left permanently", async () => {
    await client.workGroups.set("g/wait", { partitions: 1, graceMs: 3_600_000 });
    const once = async (forGood: boolean) => {
      const ended = new AbortController();
      const work = async (_: unknown, signal: AbortSignal) => {
        const info = await client.workGroups.info("g/wait");
        assert.deepEqual(
          info?.workers.map(({ name, partitions, away, owned }) => [name, partitions, away, owned[0]?.releasing]),
          [["w", [0], false, false]],
        );
        ended.abort();
        await new Promise((resolve) => (signal.aborted ? resolve(0) : signal.addEventListener("abort", resolve)));
      };
      await client.workGroups.run("g/wait", work, { worker: "w", signal: ended.signal, forGood });
      return client.workGroups.info("g/wait");
    };
    const waiting = await once(false);
    assert.deepEqual([waiting?.workerCount, waiting?.workers[0]?.away, waiting?.free], [0, true, []]);
    const left = await once(true);
    assert.deepEqual([left?.workers, left?.free], [[], [0]]);
  });
});

describe("a schedule", () => {
  it("returns all its settings and its run history", async () => {
    const endsAt = new Date(Math.floor(Date.now() / 1000) * 1000 + 10 * day);
    const rest = {
      queue: "s",
      attributes: { a: "1" },
      group: "g",
      priority: 2,
      overlap: "allow",
      catchUp: 3,
      jitterMs: 1000,
      endsAt,
    } as const;
    await client.schedules.put("s/all", { everyMs: 3_600_000, body: "b", ...rest });
    const found = await client.schedules.get("s/all", { next: 5 });
    for (const [name, value] of Object.entries(rest)) {
      assert.deepEqual(Object.entries(found).find(([key]) => key === name)?.[1], value, name);
    }
    assert.equal(found.next.length, 5);
    assert.equal(found.text, "b");
    await client.schedules.put("s/run", { everyMs: 3_600_000, queue: "s/run" });
    const id = await client.schedules.run("s/run");
    const [run] = await client.schedules.runs("s/run");
    assert.deepEqual([run?.messageId, run?.manual, run?.going, run?.skipped], [id, true, true, ""]);
    await refused(client.schedules.get("s/none"), "SCHEDULE_NOT_FOUND");
    await refused(client.schedules.pause("s/none"), "SCHEDULE_NOT_FOUND");
    await refused(client.schedules.put("s/wrong", { cron: "never", queue: "s" }), "INVALID_FIELD");
    await client.schedules.pause("s/all");
    await client.schedules.resume("s/all");
    assert.equal((await client.schedules.get("s/all")).paused, false);
  });
});
