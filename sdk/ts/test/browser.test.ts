import assert from "node:assert/strict";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { dirname } from "node:path";
import { it } from "node:test";
import { fileURLToPath } from "node:url";
import { gzipSync } from "node:zlib";
import type { Client } from "@flotilla/client";
import { DevNode } from "@flotilla/client/testing";
import { build } from "esbuild";
import { chromium } from "playwright-core";
import { browser } from "./chromium.js";

/** page is the script that runs in the browser and returns its observations. */
const page = `
  import { createClient, LockHeldError } from "@flotilla/client";
  window.run = async (url, token) => {
    const client = createClient({ url, token });
    const seen = [];
    let begin;
    const begun = new Promise((resolve) => { begin = resolve; });
    const watching = (async () => {
      for await (const change of client.kv.watch({ prefix: "flags/" }, { began: begin })) {
        seen.push(change.type + " " + change.key);
        if (seen.length === 3) break;
      }
    })();
    await begun;
    await Promise.all([client.kv.put("flags/a", "on"), client.kv.put("flags/b", "on")]);
    await client.kv.delete("flags/a");
    await watching;
    const lock = await client.locks.acquire("page");
    const refused = await client.locks.tryAcquire("page").catch((error) => error instanceof LockHeldError);
    await client.kv.put("flags/c", "by the holder", { fence: lock.fence });
    await lock.release();
    const queue = client.queue("clicks");
    await queue.send("a click");
    const [message] = await queue.receive();
    await message.ack();
    await client.kv.put("flags/brief", "for a time", { ttlMs: 60_000 });
    await (await client.registry.register({ service: "pages", address: "none", port: 0 })).release();
    client.close();
    return { secure: isSecureContext, seen: seen.toSorted(), refused, message: message.text(), deliveries: message.deliveries };
  };
`;

/** open loads a cross-origin page without TLS, and passes the result of its `run` to `then`. */
async function open(contents: string, then: (saw: unknown, server: Client) => Promise<void>): Promise<void> {
  const here = dirname(fileURLToPath(import.meta.url));
  const bundle = await build({
    stdin: { contents, resolveDir: here },
    bundle: true,
    format: "esm",
    platform: "browser",
    write: false,
  });
  const site = createServer((request, response) => {
    const script = request.url === "/page.js";
    response.setHeader("Content-Type", script ? "text/javascript" : "text/html");
    response.end(script ? bundle.outputFiles[0]?.text : '<!doctype html><script type="module" src="/page.js"></script>');
  });
  await new Promise<void>((resolve) => site.listen(0, "127.0.0.1", resolve));
  const origin = `http://pages.test:${(site.address() as AddressInfo).port}`;
  const node = await DevNode.start({ flags: ["--allow-origins", origin] });
  const server = node.client();
  const { token } = await server.tenant.token();
  const chrome = await chromium.launch({
    executablePath: browser(),
    args: ["--no-sandbox", "--host-resolver-rules=MAP pages.test 127.0.0.1"],
  });
  try {
    const tab = await chrome.newPage();
    const errors: string[] = [];
    tab.on("pageerror", (error) => errors.push(String(error)));
    await tab.goto(origin);
    await tab.waitForFunction("window.run");
    const saw = await tab.evaluate(`window.run(${JSON.stringify(node.url)}, ${JSON.stringify(token)})`);
    await then(saw, server);
    assert.deepEqual(errors, []);
  } finally {
    await chrome.close();
    server.close();
    await node.stop();
    site.close();
  }
}

it("works in a browser, on a cross-origin page without TLS", async () => {
  await open(page, async (saw, server) => {
    const seen = ["delete flags/a", "put flags/a", "put flags/b"];
    assert.deepEqual(saw, { secure: false, seen, refused: true, message: "a click", deliveries: 1 });
    assert.equal((await server.kv.get("flags/c"))?.text(), "by the holder");
  });
});

/** manyWatches opens more watches than the browser's connection limit, and then makes a call. */
const manyWatches = `
  import { createClient } from "@flotilla/client";
  window.run = async (url, token) => {
    const client = createClient({ url, token });
    const names = Array.from({ length: 20 }, (_, i) => "tabs/" + i);
    const watches = names.map((name) => client.kv.watchBatches(name));
    await Promise.all(watches.slice(0, 10).map((watch) => watch.next()));
    for (const watch of watches.slice(10)) {
      await watch.next();
    }
    const seen = watches.map(async (watch) => {
      for await (const { changes } of watch) {
        if (changes.length > 0) return changes.map(({ key }) => key).join();
      }
    });
    for (const name of names) await client.kv.put(name, "x");
    const saw = await Promise.all(seen);
    client.close();
    return saw;
  };
`;

it("runs 20 watches alongside other calls in a browser", async () => {
  await open(manyWatches, async (saw) => {
    assert.deepEqual(
      saw,
      Array.from({ length: 20 }, (_, i) => `tabs/${i}`),
    );
  });
});

it("bundles to at most 68 KB gzipped if only the key and watch API is imported", async () => {
  const resolveDir = dirname(fileURLToPath(import.meta.url));
  const contents = 'import { createKeys } from "@flotilla/client/keys"; window.createKeys = createKeys;';
  const bundle = await build({
    stdin: { contents, resolveDir },
    bundle: true,
    minify: true,
    format: "esm",
    platform: "browser",
    write: false,
  });
  const bytes = gzipSync(bundle.outputFiles[0]?.contents ?? "", { level: 9 }).length;
  assert.ok(bytes > 10_000 && bytes <= 68 * 1024, `${bytes} bytes`);
});
