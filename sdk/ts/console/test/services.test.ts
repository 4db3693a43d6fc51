import assert from "node:assert/strict";
import { it } from "node:test";
import type { Page } from "playwright-core";
import { cluster, firstView, inspect, open, overOutage, press, reach, setUp, slow } from "./rig.js";

setUp();

/** space creates a namespace. Its `register` adds service instances on one lease, and returns the lease. */
async function space(namespace: string) {
  await cluster.client.tenant.createNamespaces([namespace]);
  const { registry, leases } = cluster.client.namespace(namespace);
  const register = async (service: string, n: number, more: (i: number) => object = () => ({})) => {
    const { id: lease } = await leases.grant(3_600_000);
    const one = async (i: number) => {
      const id = `${service}-${String(i).padStart(n > 10 ? 4 : 1, "0")}`;
      const instance = {
        service,
        id,
        address: `10.0.${i >> 8}.${i & 255}`,
        port: 8080,
        zone: `eu-${"abc"[i % 3]}`,
        version: "2.4.1",
        ...more(i),
      };
      const answer = await fetch(`${cluster.apiUrl}/flotilla.v1.RegistryService/RegisterInstance`, {
        method: "POST",
        headers: { Authorization: `Bearer ${cluster.apiKey}`, "Content-Type": "application/json" },
        body: JSON.stringify({ namespace, instance, lease: String(lease) }),
      });
      const said = await answer.text();
      assert.ok(answer.ok, said);
    };
    for (let at = 0; at < n; at += 50) {
      await Promise.all(Array.from({ length: Math.min(50, n - at) }, (_, i) => one(at + i)));
    }
    return lease;
  };
  return { registry, leases, register };
}

const row = (page: Page, text: string) => page.getByRole("row").filter({ has: page.getByText(text, { exact: true }) });
const critical = { health: "HEALTH_CRITICAL", healthNote: "GET /healthz: connection refused" };

it("shows in real time which instances are failing and why, and recovers from an outage", async (t) => {
  const { registry, register } = await space("shop");
  const page = await open(t, "#/services?ns=shop");
  await page.getByText("No service is registered.").waitFor();
  await inspect(page, "services-empty");
  const first = await page.locator(".command code").innerText();
  assert.match(await cluster.shell(first.replace("sleep 60", "$PROGRAM service list -n shop")), /orders/);

  await register("orders", 7, (i) => ({
    metadata: { team: "checkout", track: i < 5 ? "stable" : "canary" },
    ...(i >= 5 && { ...critical, version: "2.5.0" }),
  }));
  await register("search", 2, () => critical);
  await register("web", 12);
  await register("workers", 120, (i) => (i % 40 === 39 ? critical : {}));
  await row(page, "orders").getByText("2 failing").waitFor();
  await row(page, "search").getByText("down").waitFor();
  await row(page, "workers").getByText("117 of 120").waitFor();
  await inspect(page, "services");

  await press(page, page.getByRole("link", { name: "orders" }));
  await row(page, "orders-5").getByText("connection refused").waitFor();
  await page.getByRole("listitem").filter({ hasText: "2.5.0" }).getByText("0 of 2 healthy").waitFor();
  assert.match(await cluster.shell(await page.locator(".command code").innerText()), /10\.0\.0\.6/);
  await overOutage(page);
  await registry.setHealth("orders", "orders-1", "warning", "the disk is nearly full");
  await row(page, "orders-1").getByText("the disk is nearly full").waitFor();
  assert.deepEqual((await page.getByRole("table").getByRole("button").allInnerTexts()).slice(0, 4), [
    "orders-5",
    "orders-6",
    "orders-1",
    "orders-0",
  ]);
  await inspect(page, "service");
  await press(page, page.getByRole("button", { name: "orders-5" }));
  await registry.deregister("orders", "orders-5");
  await page.getByText("This instance is no longer registered.").waitFor();
  await page.keyboard.press("Escape");

  await page.evaluate('location.hash = "#/services?ns=shop&name=workers"');
  await page.getByText("1–50 of 120").waitFor();
  await page.getByRole("button", { name: "Next" }).click();
  await page.getByText("51–100 of 120").waitFor();
  await page.getByLabel("Find instances").fill("REFUSED");
  await page.getByText("1–3 of 3").waitFor();
});

it("counts a service as down after its last instance has died", async (t) => {
  const { registry, leases, register } = await space("dying");
  await registry.set("configured", { keepPercent: 50 });
  const lease = await register("plain", 2);
  const page = await open(t, "#/services?ns=dying");
  const down = (n: string) => page.locator(".stat", { hasText: "Services down" }).getByText(n, { exact: true }).waitFor();
  await down("1");
  await leases.revoke(lease);
  await down("2");
  await row(page, "plain").getByText("down").waitFor();
  await register("plain", 1);
  await down("1");
});

it("shows unusual instance IDs, health notes and metadata unchanged", async (t) => {
  const { registry, leases, register } = await space("odd");
  const markup = `<img src=x onerror="document.title='run'">`;
  const metadata = { [markup]: "مرحبا بالعالم", long: "v".repeat(2000), z: "last" };
  const odd = { id: `${markup}\u202e`, address: "2001:db8::7", zone: "שלום", version: "v".repeat(100), metadata };
  await register("eu.odd", 1, () => ({ ...odd, ...critical, healthNote: `${markup}\n${"long".repeat(240)}` }));
  await register("us.orders", 1);
  const permissions = [{ actions: ["inspect", "service-resolve"], namespace: "odd", prefix: "eu." }] as const;
  const page = await open(t, "#/services", { key: (await cluster.client.tenant.createApiKey({ permissions })).secret });
  await row(page, "eu.odd").waitFor();
  assert.equal(await row(page, "us.orders").count(), 0);
  await page.getByRole("link", { name: "eu.odd" }).click();
  await page.getByText("[2001:db8::7]:8080").waitFor();
  await page.getByText("All instances are critical").waitFor();
  await press(page, page.getByRole("table").getByRole("button"));
  await page.getByRole("dialog").getByText("z=last").waitFor();
  await inspect(page, "service-odd");
  await press(page, page.getByRole("button", { name: "Close" }));
  await reach(page, page.getByLabel("Find instances"));
  await page.keyboard.type("nothing");
  await page.getByText("No instance matches.").waitFor();
  assert.equal(await page.locator("main img").count(), 0);

  await registry.set("eu.kept", { keepPercent: 50 });
  await leases.revoke(await register("eu.kept", 4));
  await page.evaluate('location.hash = "#/services?name=eu.kept"');
  await page.getByText("4 instances are doubtful.").waitFor();
});

it("shows a service of 10,000 instances within a second", slow, async (t) => {
  const { register } = await space("large");
  await register("workers", 10_000, (i) => (i === 9999 ? critical : {}));
  const page = await open(t, "#/services?ns=large&name=workers");
  const ms = await firstView(page, "table button", "workers-9999");
  t.diagnostic(`first view of 10,000 instances: ${ms} ms`);
  assert.equal(await page.getByRole("row").count(), 51);
  assert.ok(ms <= 1000, `${ms} ms`);
});
