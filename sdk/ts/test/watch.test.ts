import assert from "node:assert/strict";
import { mkdtemp, rm } from "node:fs/promises";
import { createServer } from "node:http2";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describe, it } from "node:test";
import { AccessError, type Client, CompactedError, createClient } from "@flotilla/client";
import { DevNode } from "@flotilla/client/testing";
import { newTenant } from "./node.js";
import { Relay } from "./relay.js";
import { flags } from "./server.js";
import { eventually, shortTtlMs } from "./timing.js";

/** begun starts a watch, and waits until it is established. */
async function begun(client: Client, prefix: string, count: number): Promise<{ seen: Promise<string[]>; interruptions: () => number }> {
  let interruptions = 0;
  let seen: Promise<string[]> | undefined;
  await new Promise<void>((began, failed) => {
    seen = (async () => {
      const changes: string[] = [];
      const options = { began: () => began(), interrupted: () => interruptions++ };
      for await (const change of client.kv.watch({ prefix }, options)) {
        changes.push(`${change.type} ${change.key} ${change.entry?.text() ?? ""}`.trim());
        if (changes.length === count) {
          break;
        }
      }
      return changes;
    })();
    seen.catch(failed);
  });
  return { seen: seen ?? Promise.resolve([]), interruptions: () => interruptions };
}

describe("a watch", () => {
  it("delivers each change once, across dropped connections and a server crash", async () => {
    const dataDir = await mkdtemp(join(tmpdir(), "flotilla-"));
    let node = await DevNode.start({ dataDir, flags });
    const relay = await Relay.start(node.url);
    const client = createClient({ url: relay.url, apiKey: node.apiKey, timeoutMs: 60_000 });
    const changes = 300;
    const { seen, interruptions } = await begun(client, "n/", changes);
    const written: string[] = [];
    for (let i = 0; i < changes; i++) {
      if (i % 60 === 30) {
        relay.cut();
      }
      if (i === 150) {
        await node.kill();
        node = await DevNode.start({ dataDir, flags });
        relay.lead(node.url);
      }
      await client.kv.put(`n/${i % 7}`, String(i));
      written.push(`put n/${i % 7} ${i}`);
    }
    assert.deepEqual(await seen, written);
    assert.ok(interruptions() > 0);
    client.close();
    await relay.stop();
    await node.stop();
    await rm(dataDir, { recursive: true });
  });

  it("keeps retrying if it reconnects to the wrong server, until the right server is back", async () => {
    const wrong = createServer((_, response) => response.writeHead(404).end());
    await new Promise<void>((resolve) => wrong.listen(0, "127.0.0.1", resolve));
    const elsewhere = `http://127.0.0.1:${(wrong.address() as AddressInfo).port}`;
    const node = await newTenant();
    const relay = await Relay.start(node.url);
    const client = node.client(relay.url);
    const reasons: string[] = [];
    const interrupted = (error: Error) => {
      reasons.push(error.message);
      if (error.message.includes("not point to the Flotilla API")) {
        relay.lead(node.url);
        relay.cut();
      }
    };
    const changes = client.kv.watch("a", {
      interrupted,
      began: () => {
        relay.lead(elsewhere);
        relay.cut();
      },
    });
    const next = changes.next();
    await eventually(() => reasons.some((reason) => reason.includes("not point to the Flotilla API")));
    const direct = node.client();
    await direct.kv.put("a", "1");
    assert.equal((await next).value?.entry?.text(), "1");
    await changes.return();
    relay.lead(elsewhere);
    relay.cut();
    await assert.rejects(client.kv.watch("a").next(), /not point to the Flotilla API/);
    for (const one of [client, direct]) {
      one.close();
    }
    await relay.stop();
    await new Promise((resolve) => wrong.close(resolve));
  });

  it("stops when the caller stops reading, and reports a compacted start revision", async () => {
    const node = await newTenant();
    const client = node.client();
    const controller = new AbortController();
    for await (const _ of client.kv.watch("a", { signal: controller.signal, began: () => controller.abort() })) {
      assert.fail("nothing was written");
    }
    const first = await client.kv.put("a", "1");
    await client.kv.put("a", "2");
    const last = await client.kv.put("a", "3");
    for await (const change of client.kv.watch("a", { from: first.revision + 1n, previous: true })) {
      assert.equal(change.entry?.text(), "2");
      assert.equal(change.previous?.text(), "1");
      break;
    }
    await client.kv.compact(last.revision);
    const watch = client.kv.watch("a", { from: first.revision });
    await assert.rejects(watch.next(), (error) => error instanceof CompactedError && error.compactRevision === last.revision);
    const began = () => {
      throw new Error("the callback has failed");
    };
    await assert.rejects(client.kv.watch("a", { began }).next(), /the callback has failed/);
    const endless = client.kv.watch("a", {}).next();
    client.close();
    await assert.rejects(endless, /closed/);
  });
});

describe("an expiring token", () => {
  it("is replaced during a watch without losing or repeating a change", async () => {
    const node = await newTenant();
    const server = node.client();
    let tokens = 0;
    const page = createClient({
      url: node.url,
      tokenProvider: async () => {
        tokens++;
        return (await server.tenant.token({ ttlMs: shortTtlMs })).token;
      },
    });
    const { seen } = await begun(page, "n/", 40);
    const written: string[] = [];
    await eventually(async () => {
      const i = written.length;
      if (i < 39) {
        await server.kv.put("n/a", String(i));
        written.push(`put n/a ${i}`);
      }
      await page.kv.get("n/a");
      return tokens >= 4;
    }, shortTtlMs / 15);
    while (written.length < 40) {
      await server.kv.put("n/a", "last");
      written.push("put n/a last");
    }
    assert.deepEqual(await seen, written);
    page.close();
    server.close();
  });

  it("is replaced even if it expired before the watch started", async () => {
    const node = await newTenant();
    using server = node.client();
    let tokens = 0;
    const tokenProvider = async () => (++tokens === 1 ? "an.ended.token" : (await server.tenant.token()).token);
    using page = createClient({ url: node.url, tokenProvider });
    const { seen } = await begun(page, "a", 1);
    await server.kv.put("a", "1");
    assert.deepEqual(await seen, ["put a 1"]);
    assert.equal(tokens, 2);
    using wrong = createClient({ url: node.url, tokenProvider: () => "an.ended.token" });
    await assert.rejects(wrong.kv.watch("a").next(), AccessError);
  });

  it("makes a watch retry with backoff, and eventually fail with an access error", async () => {
    const node = await newTenant();
    using server = node.client();
    const { token } = await server.tenant.token({ ttlMs: 1000 });
    using page = createClient({ url: node.url, token });
    let interruptions = 0;
    const changes = page.kv.watch("nothing", { interrupted: () => interruptions++ });
    await assert.rejects(changes.next(), AccessError);
    assert.ok(interruptions < 40, `there were ${interruptions} interruptions`);
  });
});
