// Runs the manual's recipes on the free plan. readme.test.ts checks their types.
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFile } from "node:fs/promises";
import { createServer, type IncomingMessage } from "node:http";
import type { AddressInfo } from "node:net";
import { it, type TestContext } from "node:test";
import { createClient, TypedKV } from "@flotilla/client";
import { transform } from "esbuild";
import { z } from "zod";
import { newTenant } from "./node.js";
import { patienceMs } from "./timing.js";

/**
 * Loads the named functions from the examples on a manual page. Their tenant is limited to one lease, which shows that keys with a TTL do
 * not count toward leases_max.
 */
async function load(t: TestContext, page: string, names: readonly string[]) {
  const traceparent = t.mock.fn(() => undefined); // the client calls this once per API call, so the mock counts API calls
  const client = createClient({ ...(await newTenant({ leases_max: 1 }, "free")), timeoutMs: patienceMs, traceparent });
  t.after(() => client.close());
  const text = await readFile(new URL(`../../../docs/use/${page}`, import.meta.url), "utf8");
  const blocks = [...text.matchAll(/^```ts\n(.*?)^```$/gms)].map(([, block = ""]) => block);
  const source = blocks.filter((block) => names.some((name) => block.includes(`function ${name}(`))).join("");
  const { code } = await transform(source, { loader: "ts" });
  const functions = new Function("client", "TypedKV", "z", `${code}; return { ${names} };`)(client, TypedKV, z);
  return { client, functions, calls: () => traceparent.mock.callCount() };
}

it("stores sessions and idempotency records with one call per request", async (t) => {
  const { client, functions, calls } = await load(t, "keys.md", ["signIn", "currentUser", "accept"]);
  const { signIn, currentUser, accept } = functions;
  for (const user of ["eve", "bob", "ann"]) {
    assert.equal(await currentUser(await signIn(user)), user);
    assert.deepEqual([await accept(user), await accept(user)], ["accepted", "already accepted"]);
  }
  assert.equal(calls(), 12);
  assert.equal(await currentUser("unknown"), undefined);
  assert.equal((await client.queue("payments").get()).ready, 3n);
  await (await client.locks.tryAcquire("reports")).release();
});

it("rate limits an HTTP API with one call per request, and sets Retry-After", async (t) => {
  const { client, functions, calls } = await load(t, "rate-limits.md", ["rateLimit"]);
  const middleware = functions.rateLimit((request: IncomingMessage) => decodeURIComponent(request.url ?? ""));
  const server = createServer((request, response) => middleware(request, response, () => response.end())).listen(0, "127.0.0.1");
  t.after(() => server.close());
  await once(server, "listening");
  const request = (user: string) => fetch(`http://127.0.0.1:${(server.address() as AddressInfo).port}/${user}`, { method: "HEAD" });

  let [allowed, response] = [0, await request("eve")];
  for (; response.ok && allowed < 20; response = await request("eve")) {
    allowed++;
  }
  assert.ok(allowed >= 10);
  assert.deepEqual([response.status, calls()], [429, allowed + 1]);
  assert.match(response.headers.get("Retry-After") ?? "", /^[1-9]\d?$/);
  assert.equal((await request("bob")).status, 200);
  t.mock.method(console, "error", () => {});
  assert.equal((await request("%")).status, 503, "an exception in userOf must not end the process");
  client.close();
  assert.equal((await request("bob")).status, 503);
});
