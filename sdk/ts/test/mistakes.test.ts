import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { type Client, createClient } from "@flotilla/client";
import { client, node } from "./node.js";
import { refused } from "./refused.js";

/** of bypasses type checking, to simulate a JavaScript caller. */
const of = (value: unknown) => value as never;

describe("an error", () => {
  it("in an argument is reported immediately, and does not affect other calls", async () => {
    const put = (i: number) => client.kv.put(`harmed/${i}`, "");
    const wrong = [
      client.kv.put("a", of(5)),
      client.kv.put("a", of(undefined)),
      client.kv.put("a", "", { lease: 2n ** 70n }),
      client.kv.get("a", { revision: of("newest") }),
      client.locks.tryAcquire("a", { permits: 0.5 }),
      client.locks.acquire("a", { ttlMs: Number.NaN }),
      client.locks.acquire("a", { noticeMs: Number.NaN }),
      client.queue("a").receive({ max: 1.5 }),
      client.queue("a").consume(() => {}, { concurrency: Number.NaN }),
      client.queue("a").consume(() => {}, { visibilityMs: Number.NaN }),
      client.kv.watch("a", { from: of("newest") }).next(),
      client.kv.get("a", { timeoutMs: Number.NaN }),
    ].map((call) => refused(call, "INVALID_FIELD"));
    await Promise.all([...wrong, ...Array.from({ length: 200 }, (_, i) => put(i))]);
  });

  it("in a credential is reported without revealing the credential", async () => {
    const fails = async (credential: object, message: RegExp) => {
      using wrong: Client = createClient(of({ url: node.url, ...credential }));
      await refused(wrong.kv.get("a"), "UNAUTHENTICATED");
      await assert.rejects(wrong.locks.get("a"), message);
    };
    await fails({}, /token is empty: createClient requires an apiKey/);
    await fails({ apiKey: "" }, /apiKey is empty/);
    await fails({ apiKey: "flk_a\nb" }, /^AccessError: apiKey contains invalid characters: [^\n]*$/);
    await fails({ tokenProvider: () => undefined }, /token from tokenProvider is empty/);
  });

  it("from the token provider is reported and retried", async () => {
    let asked = 0;
    const tokenProvider = () => (++asked === 1 ? Promise.reject(new Error("log in")) : node.apiKey);
    using page = createClient({ url: node.url, tokenProvider });
    const told: string[] = [];
    for await (const _ of page.kv.watchBatches("a", { interrupted: (error) => told.push(error.message) })) {
      break;
    }
    assert.deepEqual(told, ["tokenProvider failed and will be retried: log in"]);
  });

  it("in the URL is reported", () => {
    assert.throws(() => createClient({ url: of(undefined), apiKey: "a" }), /url is missing: expected the API address/);
  });
});

describe("a call", () => {
  it("stops waiting for the token provider when its timeout expires", async () => {
    using stuck = createClient({ url: node.url, tokenProvider: () => new Promise(() => {}) });
    await refused(stuck.locks.get("a", { timeoutMs: 50 }), "TIMEOUT");
    await assert.rejects(stuck.locks.get("a", { signal: AbortSignal.timeout(50) }), { name: "TimeoutError" });
  });

  it("accepts an unlimited timeout", async () => {
    await client.kv.get("a", { timeoutMs: Number.POSITIVE_INFINITY });
    await client.locks.get("a", { timeoutMs: Number.POSITIVE_INFINITY });
  });
});
