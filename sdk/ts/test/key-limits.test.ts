import assert from "node:assert/strict";
import { it } from "node:test";
import { createClient } from "@flotilla/client";
import { DevNode } from "@flotilla/client/testing";
import { patienceMs } from "./timing.js";

it("enforces plan and API key limits, and logs throttling only once", async (t) => {
  await using node = await DevNode.start({ plan: "free", flags: ["--data-shards", "1"] });
  using admin = createClient({ url: node.url, apiKey: node.apiKey, timeoutMs: patienceMs });
  const { id, secret } = await admin.tenant.createApiKey({ limits: { connectionsMax: 5 } });
  const stored = async () => (await admin.tenant.apiKeys()).find((key) => key.id === id)?.limits;
  assert.equal((await stored())?.connectionsMax, 5);
  await assert.rejects(admin.tenant.setApiKeyLimits(id, { requestsPerSecond: 101 }), /limit of 100/);
  await admin.tenant.setApiKeyLimits(id, { requestsPerSecond: 3 });
  assert.deepEqual(await stored(), { requestsPerSecond: 3, bytesPerSecond: 0, connectionsMax: 0 });

  const warn = t.mock.method(console, "warn", () => {});
  using limited = createClient({ url: node.url, apiKey: secret, timeoutMs: patienceMs });
  await Promise.all(Array.from({ length: 6 }, (_, i) => limited.kv.put(`k${i}`, "v")));
  assert.equal(warn.mock.callCount(), 1);
  assert.match(String(warn.mock.calls[0]?.arguments), /api_key_requests_per_second/);
  assert.ok((await admin.tenant.quotaUsage()).quotas.find(({ limit }) => limit === "api_key_requests_per_second")?.rejected);
});
