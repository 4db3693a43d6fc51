import assert from "node:assert/strict";
import { it } from "node:test";
import type { Page, Response } from "playwright-core";
import { cluster, firstView, inspect, open, overOutage, reach, setUp, slow } from "./rig.js";

setUp({}, async () => {
  const { kv } = cluster.client;
  await Promise.all(
    ["flags/dark-mode", "flags/new-checkout", "orders/eu/1001", "orders/eu/1002", "orders/us/2001", "motd"].map((key) => kv.put(key, "on")),
  );
  await kv.put("settings/checkout", '{"currency":"EUR","retries":3,"id":12345678901234567890,"methods":["card","invoice"]}');
  await kv.put("settings/checkout", '{"currency":"EUR","retries":5,"id":12345678901234567890,"methods":["card","invoice"]}');
  await kv.put("settings/checkout", '{"currency":"USD","retries":5,"id":12345678901234567890,"methods":["card","invoice","wallet"]}');
});

const item = (page: Page, name: string | RegExp) => page.getByRole("treeitem", { name });

it("navigates by keyboard to a value and its diff", async (t) => {
  const page = await open(t, "#/keys");
  await reach(page, page.getByRole("tree"));
  await page.keyboard.press("End");
  await page.keyboard.press("ArrowRight");
  await item(page, /^checkout/).waitFor();
  await page.keyboard.press("ArrowDown");
  await page.keyboard.press("Enter");
  await page.locator("pre", { hasText: '"id": 12345678901234567890' }).waitFor();
  await page.locator("ins", { hasText: '"USD"' }).waitFor();
  await inspect(page, "keys");
  assert.match(await cluster.shell(await page.locator(".command code").innerText()), /"wallet"/);

  await page
    .getByRole("option", { name: /^version 1,/ })
    .first()
    .waitFor({ state: "attached" });
  await reach(page, page.getByLabel("From"));
  await page.keyboard.press("ArrowDown");
  await page.locator("del", { hasText: '"retries": 3' }).waitFor();
  await page.reload();
  await page.locator("del", { hasText: '"retries": 3' }).waitFor();
  await page.getByRole("button", { name: "Bytes" }).click();
  await page.getByText("00000000  7b 22 63 75").waitFor();
});

it("shows created, updated and deleted keys, and survives an outage", async (t) => {
  const { kv } = cluster.client;
  await kv.put("live/a", "one");
  const page = await open(t, "#/keys?key=live/a");
  await page.locator("pre", { hasText: "one" }).waitFor();
  await kv.put("live/b", "");
  await item(page, /^b changed/).waitFor();
  await overOutage(page, async () => {
    await page.locator("pre", { hasText: "one" }).waitFor();
    await inspect(page, "outage");
  });
  await kv.put("live/a", "two");
  await page.locator("ins", { hasText: "two" }).waitFor();
  await kv.delete("live/a");
  await page.getByText("This key has been deleted").waitFor();
  await item(page, /^a /).waitFor({ state: "detached" });
});

it("downloads each version of a large value once, and compares consecutive versions", async (t) => {
  const { kv } = cluster.client;
  const put = (word: string) => kv.put("live/large", `${word}\n${"padding\n".repeat(1000)}`);
  await put("first");
  const page = await open(t, "#/keys?key=live/large");
  await page.locator("pre", { hasText: "first" }).waitFor();
  const bodies: Promise<Buffer>[] = [];
  const record = (response: Response) => bodies.push(response.body().catch(() => Buffer.alloc(0)));
  await put("second");
  await page.locator("ins", { hasText: "second" }).waitFor();
  page.on("response", record);
  await put("third");
  await page.locator("del", { hasText: "second" }).waitFor();
  for (let polls = 0; polls < 4; polls++) {
    await page.waitForResponse(/\/Batch$/);
  }
  page.off("response", record);
  assert.equal((await Promise.all(bodies)).filter((body) => body.includes("padding")).length, 1);

  await put("fourth");
  await put("fifth");
  await page.locator("del", { hasText: "fourth" }).waitFor();
  await kv.delete("live/large");
  await page.getByText("This key has been deleted").waitFor();
});

it("shows a key's lease and the lock attached to it", async (t) => {
  const { kv, locks, leases } = cluster.client;
  const lease = await leases.hold(600_000);
  await kv.put("workers/7", "busy", { lease: lease.id });
  await locks.acquire("reports", { lease });
  const page = await open(t, "#/keys?key=workers/7");
  await page.getByText(`Attached to lease ${lease.id}, which expires in`).waitFor();
  assert.equal(await page.getByRole("link", { name: "reports" }).getAttribute("href"), "#/locks?name=reports");
});

it("marks the end of the retained history", async (t) => {
  await cluster.client.tenant.createNamespaces(["compacted"]);
  const { kv } = cluster.client.namespace("compacted");
  for (const value of ["1", "2", "3", "4"]) {
    const { revision } = await kv.put("k", value);
    if (value === "3") {
      await kv.compact(revision);
    }
  }
  const page = await open(t, "#/keys?ns=compacted&key=k");
  await page.getByText("Versions before 3 have been compacted.").waitFor();
  await page.locator("del", { hasText: "3" }).waitFor();
  await page.evaluate('location.hash += "&from=2"');
  await page.getByText("History does not go back that far.").waitFor();
});

it("shows markup, binary data, large values and right-to-left text unchanged", async (t) => {
  const { kv } = cluster.client;
  const markup = `<img src=x onerror="document.title='run'">&amp;`;
  const binary = Uint8Array.of(...Buffer.from("odd/"), 0xff, 0, 0x27);
  const large = JSON.stringify({ text: "a\\".repeat(450_000), end: 1 });
  await kv.put(`odd/${markup}`, markup);
  await kv.put(binary, Uint8Array.of(0, 1, 0xfe));
  await kv.put("odd/שלום \u202etxt.exe", "مرحبا بالعالم\nhello");
  await kv.put("odd/saved", Buffer.from("\ufeffgrüß\r\n", "utf16le"));
  await kv.put(`odd/${"long".repeat(1000)}`, large);
  await kv.put(`odd/${"long".repeat(1000)}`, large.replace('"end":1', '"end":2'));
  const page = await open(t, "#/keys?prefix=odd/");

  await item(page, markup).click();
  await page.locator("pre", { hasText: markup }).waitFor();
  assert.equal(await page.locator("main img").count(), 0);
  assert.ok((await cluster.shell(await page.locator(".command code").innerText())).includes(markup));

  await item(page, "\\xff\\x00'").click();
  await page.reload();
  await page.getByText("00 01 fe").waitFor();
  const saved = page.waitForEvent("download");
  await page.getByRole("button", { name: "Download" }).click();
  assert.deepEqual([...Buffer.concat(await (await (await saved).createReadStream()).toArray())], [0, 1, 0xfe]);

  await item(page, "saved").click();
  await page.locator("pre", { hasText: "grüß" }).waitFor();
  await item(page, "שלום \\xe2\\x80\\xaetxt.exe").click();
  await page.locator("pre", { hasText: "مرحبا بالعالم" }).waitFor();

  await item(page, "longlong").click();
  await page.locator("ins", { hasText: '"end": 2' }).waitFor();
  await page.getByText("The value is truncated.").waitFor();
  await inspect(page, "keys-odd");
});

async function fill(namespace: string, folders: number, each: number): Promise<void> {
  await cluster.client.tenant.createNamespaces([namespace]);
  const { kv } = cluster.client.namespace(namespace);
  const padded = (n: number) => String(n).padStart(5, "0");
  for (let folder = 0; folder < folders; folder++) {
    await Promise.all(Array.from({ length: each }, (_, key) => kv.put(`f${padded(folder)}/k${padded(key)}`, "v")));
  }
}

it("pages through folders, and filters by prefix", async (t) => {
  await fill("paged", 55, 60);
  const page = await open(t, "#/keys?ns=paged");
  await item(page, "Next 50").click();
  await item(page, "f00054/").click();
  await item(page, "Next 50").click();
  await item(page, "k00059").waitFor();
  assert.equal(await page.getByRole("treeitem").count(), 1 + 5 + 1 + 10);
  await item(page, "Previous 50").first().click();
  await item(page, "f00000/").waitFor();
  await page.getByLabel("Filter by key prefix").fill("f00007/k0003");
  await item(page, "k00039").waitFor();
  assert.equal(await page.getByRole("treeitem").count(), 10);
});

it("does not report an outage while many folders load over a slow link", slow, async (t) => {
  await fill("distant", 45, 60);
  const page = await open(t, "#/keys?ns=distant");
  const session = await page.context().newCDPSession(page);
  await session.send("Network.enable");
  await session.send("Network.emulateNetworkConditions", { offline: false, latency: 200, downloadThroughput: -1, uploadThroughput: -1 });
  await page.reload();
  const outage = page.getByText("The cluster has not responded since");
  await item(page, "f00044/").or(outage).waitFor();
  assert.equal(await outage.count(), 0);
});

it("shows 100,000 keys within a second", slow, async (t) => {
  await fill("large", 100, 1000);
  const page = await open(t, "#/keys?ns=large&key=f00003/k00007");
  const ms = await firstView(page, "[role=treeitem]", "k00007");
  t.diagnostic(`first view of 100,000 keys: ${ms} ms`);
  assert.ok(ms <= 1000, `${ms} ms`);
});
