import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { AccessError, ConflictError, createClient, FlotillaError, json } from "@flotilla/client";
import { client, node } from "./node.js";

describe("keys", () => {
  it("are written, read and removed", async () => {
    const { revision } = await client.kv.put("greeting", "hello");
    const found = await client.kv.get("greeting");
    assert.equal(found?.text(), "hello");
    assert.equal(found?.revision, revision);
    assert.equal((await client.kv.delete("greeting", { previous: true })).previous[0]?.text(), "hello");
    assert.equal(await client.kv.get("greeting"), undefined);
    assert.equal((await client.kv.get("greeting", { revision }))?.text(), "hello");
  });

  it("round-trip as bytes and as JSON", async () => {
    const key = Uint8Array.of(0, 255, 7);
    await client.kv.put(key, Uint8Array.of(254));
    const found = await client.kv.get(key);
    assert.deepEqual(found?.keyBytes, key);
    assert.deepEqual(found?.value, Uint8Array.of(254));
    await client.kv.put("config", json({ limit: 7 }));
    assert.deepEqual((await client.kv.get("config"))?.json(), { limit: 7 });
    assert.throws(() => json(undefined), TypeError);
  });

  it("keep a byte-order mark", async () => {
    await client.kv.put("\uFEFFkey", '\uFEFF{"a":1}');
    const found = await client.kv.get("\uFEFFkey");
    assert.equal(found?.key, "\uFEFFkey");
    assert.equal(found?.text(), '\uFEFF{"a":1}');
    assert.deepEqual(found?.json(), { a: 1 });
  });

  it("support conditional writes", async () => {
    const first = await client.kv.put("leader", "a", { ifAbsent: true });
    await assert.rejects(
      client.kv.put("leader", "b", { ifAbsent: true }),
      (error) => error instanceof ConflictError && error.reason === "KEY_EXISTS",
    );
    await client.kv.put("leader", "b", { ifRevision: first.revision });
    await assert.rejects(client.kv.put("leader", "c", { ifRevision: first.revision }), ConflictError);
    await assert.rejects(client.kv.put("nobody", "c", { ifExists: true }), ConflictError);
  });

  it("are written only once if a request is repeated", async () => {
    const { revision } = await client.kv.put("once", "1", { requestId: "of-the-program" });
    assert.equal((await client.kv.put("once", "1", { requestId: "of-the-program" })).revision, revision);
  });

  it("are listed in order, at a single revision", async () => {
    await Promise.all(Array.from({ length: 2500 }, (_, i) => client.kv.put(`many/${String(i).padStart(4, "0")}`, "v")));
    const keys: string[] = [];
    for await (const entry of client.kv.range({ prefix: "many/" }, { keysOnly: true })) {
      if (keys.length === 0) {
        await client.kv.delete("many/2499");
      }
      keys.push(entry.key);
    }
    assert.equal(keys.length, 2500);
    assert.deepEqual(keys, keys.toSorted());
    assert.equal(await client.kv.count({ prefix: "many/" }), 2499n);
    const last = [];
    for await (const entry of client.kv.range({ prefix: "many/" }, { descending: true, limit: 2 })) {
      last.push(entry.key);
    }
    assert.deepEqual(last, ["many/2498", "many/2497"]);
    assert.equal((await client.kv.delete({ prefix: "many/" })).deleted, 2499n);
  });
});

describe("calls", () => {
  it("are cancelled by their abort signal", async () => {
    const why = new Error("no longer wanted");
    await assert.rejects(client.kv.get("a", { signal: AbortSignal.abort(why) }), why);
    const controller = new AbortController();
    const read = client.kv.get("a", { signal: controller.signal });
    controller.abort(why);
    await assert.rejects(read, why);
  });

  it("fail with descriptive errors", async () => {
    const wrong = createClient({ url: node.url, apiKey: "flk_nobody_x" });
    await assert.rejects(wrong.kv.get("a"), (error) => error instanceof AccessError && error.reason === "UNAUTHENTICATED");
    const elsewhere = createClient({ url: `${node.url}/elsewhere`, apiKey: node.apiKey });
    await assert.rejects(elsewhere.kv.get("a"), /use the base address/);
    const encrypted = createClient({ url: node.url.replace("http:", "https:"), apiKey: node.apiKey });
    await assert.rejects(encrypted.kv.get("a"), /use http:/);
    assert.throws(() => createClient({ url: "127.0.0.1:7700", apiKey: "" }), /expected the API address|must start with http/);
    await assert.rejects(
      client.kv.put("a", new Uint8Array(2 << 20)),
      (error) => error instanceof FlotillaError && error.reason === "TOO_LARGE",
    );
    for (const other of [wrong, elsewhere, encrypted]) {
      other.close();
    }
  });

  it("fail once the client is closed", async () => {
    const other = node.client();
    other.close();
    await assert.rejects(other.kv.get("a"), (error) => error instanceof FlotillaError && error.reason === "CLOSED");
  });
});
