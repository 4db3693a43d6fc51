import assert from "node:assert/strict";
import { it } from "node:test";
import type { Page } from "playwright-core";
import { cluster, inspect, open, overOutage, press, reach, setUp } from "./rig.js";

const markup = `<img src=x onerror=alert(1)> مرحبا`;

setUp({ flags: ["--data-shards", "3"] }, async () => {
  const tenants = Array.from({ length: 55 }, (_, i) => ({ name: `team-${10 + i}`, description: i === 0 ? markup : "" }));
  const created = await fetch(`${cluster.opsUrl}/flotilla.admin.v1.AdminService/CreateTenants`, {
    method: "POST",
    headers: { Authorization: `Bearer ${cluster.operatorKey}`, "Content-Type": "application/json" },
    body: JSON.stringify({ tenants }),
  });
  assert.equal(created.status, 200);
  await cluster.client.tenant.createNamespaces(Array.from({ length: 12 }, (_, i) => `shop-${10 + i}`));
  await Promise.all(Array.from({ length: 123 }, (_, i) => cluster.client.kv.put(`k${i}`, "v")));
  await cluster.shell(
    `flotilla key create --tenant acme --description '${markup}' --allow read,watch:default:config/ --expires 720h --limit requests_per_second=7`,
  );
  await cluster.shell("flotilla tenant set-limits acme --limit keys_max=4321");
  // This makes the node flush its usage counters. Otherwise, killing it would lose the last ten seconds.
  await cluster.shell("flotilla tenant usage acme");
});

const row = (page: Page, table: string, text: string) => page.getByRole("table", { name: table }).locator("tr", { hasText: text });

it("pages through tenants, shows updates, and survives an outage", async (t) => {
  const page = await open(t, "#/tenants", { operator: true });
  await row(page, "Tenants", "team-10").getByText(markup).waitFor();
  assert.equal(await page.locator("main img").count(), 0);
  assert.equal(await page.locator("tbody tr").count(), 50);
  await press(page, page.getByRole("button", { name: "Next" }));
  await row(page, "Tenants", "team-64").getByText("active").waitFor();
  await overOutage(page);
  await cluster.shell("flotilla tenant suspend team-64");
  await row(page, "Tenants", "team-64").getByText("suspended").waitFor();
  await inspect(page, "tenants");

  await press(page, page.getByRole("link", { name: "team-64" }));
  await cluster.shell(await page.locator("code", { hasText: "resume" }).innerText());
  await page.getByText("active", { exact: true }).waitFor();
  await row(page, "Audit log", "ResumeTenant").waitFor();
});

it("finds a tenant by name, and navigates to its shards", async (t) => {
  const page = await open(t, "#/tenants", { operator: true });
  await reach(page, page.getByRole("searchbox"));
  await page.keyboard.type(" Acme\n");
  await page.locator(".stat", { hasText: "Write units" }).getByText("123", { exact: true }).waitFor();
  await page.locator(".usage-limits dd", { hasText: "4,321" }).getByText("custom").waitFor();
  await row(page, "API keys", markup).getByText("read, watch in default under config/").waitFor();
  await row(page, "API keys", markup).getByText("up to 7 requests/s").waitFor();
  await row(page, "Audit log", "SetTenantLimits").getByText("limit overrides: keys_max=4321").waitFor();
  await row(page, "Audit log", "CreateAPIKey").getByText(markup).waitFor();
  await row(page, "Namespaces", "default").getByRole("link", { name: "n1" }).waitFor();
  assert.equal(await page.locator("main img").count(), 0);
  await inspect(page, "tenant");

  await press(page, page.getByRole("button", { name: "Next" }));
  const [shard = ""] = (await cluster.shell("flotilla placement explain acme/shop-21")).match(/^shard \d+/) ?? [];
  await press(page, row(page, "Namespaces", "shop-21").getByRole("link", { name: shard }));
  await page.getByRole("heading", { name: shard }).waitFor();
  await page.getByText("Hosts namespace acme/shop-21.").waitFor();
});

it("reports a missing tenant until it is created, and keeps showing it during an outage", async (t) => {
  const page = await open(t, "#/tenants?name=late", { operator: true });
  await page.getByRole("alert").waitFor();
  await cluster.shell("flotilla tenant create late");
  await row(page, "Namespaces", "default").waitFor();
  await overOutage(page, () => row(page, "Namespaces", "default").waitFor());
  await cluster.shell("flotilla namespace create later --tenant late");
  await row(page, "Namespaces", "later").waitFor();
});
