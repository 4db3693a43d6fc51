import assert from "node:assert/strict";
import { it } from "node:test";
import type { Permission } from "@flotilla/client";
import type { Page } from "playwright-core";
import { cluster, firstView, inspect, open, overOutage, press, setUp, slow } from "./rig.js";

setUp();

async function space(name: string) {
  await cluster.client.tenant.createNamespaces([name]);
  return cluster.client.namespace(name);
}

/** claim acquires a lock or joins its wait queue, like a separate application. With a value, it campaigns in an election. */
async function claim(
  namespace: string,
  name: string,
  how: { shared?: boolean; permits?: number; value?: string | Uint8Array; lease?: bigint } = {},
) {
  const lease = how.lease ?? (await cluster.client.namespace(namespace).leases.grant(3_600_000)).id;
  const value = how.value === undefined ? undefined : Buffer.from(how.value).toString("base64");
  const answer = await fetch(
    `${cluster.apiUrl}/flotilla.v1.${value === undefined ? "LockService/AcquireLock" : "ElectionService/Campaign"}`,
    {
      method: "POST",
      headers: { Authorization: `Bearer ${cluster.apiKey}`, "Content-Type": "application/json" },
      body: JSON.stringify({ ...how, namespace, name, value, lease: String(lease), lineUp: true }),
    },
  );
  const said = await answer.text();
  assert.ok(answer.ok, said);
  return { lease, token: String(JSON.parse(said).token) };
}

const row = (page: Page, name: string) => page.getByRole("row").filter({ has: page.getByRole("link", { name, exact: true }) });
const line = (page: Page) => page.getByRole("list", { name: "Wait queue" }).getByRole("link");
const commandOf = (page: Page) => page.locator(".command code").innerText();

it("shows lock holders, updates when a lock changes owner, and recovers from an outage", async (t) => {
  const shop = await space("shop");
  const page = await open(t, "#/locks?ns=shop");
  await page.getByText("No active locks").waitFor();
  await inspect(page, "locks-empty");
  assert.match(await cluster.shell((await commandOf(page)).replace("sleep 60", "$PROGRAM lock list -n shop")), /reports/);

  const [first, second, third] = [
    await claim("shop", "reports"),
    await claim("shop", "reports"),
    await claim("shop", "reports", { shared: true }),
  ];
  await shop.kv.put("workers/7", "busy", { lease: first.lease });
  await Promise.all([1, 2].map(() => claim("shop", "backup/disk", { permits: 3 })));
  await Promise.all([1, 2, 3].map(() => claim("shop", "catalog", { shared: true })));
  const leader = await claim("shop", "scheduler", { value: "10.0.0.7:8080" });
  await claim("shop", "scheduler", { value: "10.0.0.8:8080" });
  await row(page, "reports").getByText("2 waiting").waitFor();
  await row(page, "reports").getByTitle(String(first.lease)).waitFor();
  await row(page, "backup/disk").getByText("2 of 3 permits").waitFor();
  await row(page, "catalog").getByText("shared by 3").waitFor();
  await row(page, "scheduler").getByText("10.0.0.7:8080").waitFor();
  await inspect(page, "locks");
  await shop.leases.revoke(leader.lease);
  await row(page, "scheduler").getByText("10.0.0.8:8080").waitFor();

  await press(page, page.getByRole("link", { name: "reports" }));
  await page.getByText("The lease expires in").waitFor();
  assert.equal(await page.getByRole("link", { name: "workers/7" }).getAttribute("href"), "#/keys?ns=shop&key=workers/7");
  const drawn = (await line(page).allTextContents()).map((text) => text.replace(/,.*/, ""));
  assert.deepEqual(drawn, [`Holder token ${first.token}`, `Next token ${second.token}`, `No. 2shared token ${third.token}`]);
  await cluster.shell(await commandOf(page));
  await page.getByText(`Passed from token ${first.token} to token ${second.token}`).waitFor();
  await inspect(page, "lock");

  await overOutage(page);
  await press(page, line(page).last());
  await page.getByRole("heading", { name: "No. 1 in the wait queue" }).waitFor();
  await cluster.shell(await commandOf(page));
  await page.getByText("No waiters.").waitFor();
  await shop.leases.revoke(second.lease);
  await page.getByText(`No longer held by token ${second.token}`).waitFor();
  await page.getByText("This lock is not held").waitFor();
});

it("updates a leader's value, and shows unusual names and values unchanged", async (t) => {
  const odd = await space("odd");
  const markup = `<img src=x onerror="document.title='run'">`;
  const name = `${markup} it's שלום\u202e ${"long".repeat(200)}`;
  const leading = await odd.elections.campaign(name, markup, { ttlMs: 600_000 });
  const next = await claim("odd", name, { value: Uint8Array.of(0, 1, 0xfe) });
  const page = await open(t, "#/locks?ns=odd");
  await page.getByRole("cell").getByText("<img src=x onerror").nth(1).waitFor();
  await leading.proclaim("مرحبا بالعالم");
  await page.getByText("مرحبا بالعالم").waitFor();
  await page.getByRole("table").getByRole("link").click();
  await page.locator("pre", { hasText: "مرحبا بالعالم" }).waitFor();
  await cluster.shell(await commandOf(page));
  await page.getByText("00 01 fe").waitFor();
  await page.getByText(`to token ${next.token}`).waitFor();
  assert.equal(await page.locator("main img").count(), 0);
  await inspect(page, "lock-odd");

  await claim("odd", "-dash");
  await page.evaluate('location.hash = "#/locks?ns=odd&name=-dash"');
  await cluster.shell(await page.locator(".command code", { hasText: "-- -dash" }).innerText());
  assert.deepEqual((await cluster.client.namespace("odd").locks.get("-dash")).holders, []);
});

it("pages through a long wait queue, and respects an API key's permissions", async (t) => {
  const teams = await space("teams");
  const { lease } = await claim("teams", "eu/leader", { value: "host-1" });
  await teams.kv.put("us/secret", "", { lease });
  await Promise.all(Array.from({ length: 130 }, () => claim("teams", "us/import", { lease })));
  const keyFor = async (...permissions: Permission[]) => (await cluster.client.tenant.createApiKey({ permissions })).secret;

  const looking = await open(t, "#/locks?ns=teams&name=us/import", { key: await keyFor({ actions: ["inspect"] }) });
  await looking.getByText("129 clients are waiting.").waitFor();
  await looking.getByText("requires the lease permission").waitFor();
  for (let place = 12; place <= 100; place += 12) {
    await looking.getByRole("button", { name: "Next" }).click();
    await looking.getByText(`No. ${place}`, { exact: true }).waitFor();
  }
  await looking.getByText("and 29 more behind them").waitFor();

  const page = await open(t, "#/locks", {
    key: await keyFor({ actions: ["lock", "read"], namespace: "teams", prefix: "eu/" }, { actions: ["lease"], namespace: "teams" }),
  });
  await row(page, "eu/leader").getByText("host-1").waitFor();
  assert.equal(await row(page, "us/import").count(), 0);
  const refused = page.waitForResponse((response) => response.url().includes("GetLease") && !response.ok());
  await page.getByRole("link", { name: "eu/leader" }).click();
  await refused;
  await page.locator("pre", { hasText: "host-1" }).waitFor();
  assert.equal(await page.getByRole("alert").count(), 0);
});

it("shows 10,000 locks within a second", slow, async (t) => {
  const large = await space("large");
  for (let at = 0; at < 10_000; at += 50) {
    const { id: lease } = await large.leases.grant(3_600_000);
    const nameOf = (i: number) => `l${String(at + i).padStart(5, "0")}`;
    await Promise.all(Array.from({ length: 50 }, (_, i) => claim("large", nameOf(i), { lease, ...(i % 2 === 0 && { value: "host" }) })));
  }
  const page = await open(t, "#/locks?ns=large");
  const ms = await firstView(page, "table a", "l00049");
  t.diagnostic(`first view of 10,000 locks: ${ms} ms`);
  await page.getByRole("button", { name: "Next" }).click();
  await row(page, "l00098").getByText("host").waitFor();
  assert.ok(ms <= 1000, `${ms} ms`);
});
