import assert from "node:assert/strict";
import { it, type TestContext } from "node:test";
import { create, toBinary } from "@bufbuild/protobuf";
import type { Locator, Page } from "playwright-core";
import { GetTopResponseSchema } from "../../src/gen/flotilla/admin/v1/top_pb.js";
import { cluster, inspect, open, overOutage, press, setUp } from "./rig.js";

const markup = "<img src=x onerror=alert(1)>";

setUp({}, async () => {
  await cluster.shell("flotilla tenant set-limits acme --limit keys_max=1");
  await cluster.client.kv.put("large", "v".repeat(100_000));
});

const rows = (page: Page, table: string): Locator => page.getByRole("table", { name: table }).locator("tbody tr");

/** load sends requests until the test ends. The writes are rejected because the tenant is at its keys_max limit. */
function load(t: TestContext): void {
  const { kv } = cluster.client;
  const timer = setInterval(() => void Promise.allSettled([kv.get("large"), kv.get(markup), kv.put(markup, "v")]), 500);
  t.after(() => clearInterval(timer));
}

it("shows a tenant its hottest keys and rejected requests in real time", async (t) => {
  const page = await open(t, "#/top");
  load(t);
  await rows(page, "Hottest keys").first().getByText(markup).waitFor();
  assert.equal(await page.locator("main img").count(), 0);
  await rows(page, "API keys").getByText("keys_max").waitFor();
  assert.match(await rows(page, "Hottest keys").first().innerText(), /\d m?s/, "it shows the latency");
  await rows(page, "Client addresses").getByText("127.0.0.1").waitFor();
  await press(page, page.getByRole("button", { name: "bytes" }));
  await rows(page, "Hottest keys").first().getByText("large").waitFor();
  assert.match(await cluster.shell(await page.locator("code", { hasText: "flotilla top" }).innerText()), /\nKEYS\n {2}large /);
  await inspect(page, "top");
});

it("shows an operator the traffic of tenants, but not their keys", async (t) => {
  load(t);
  const page = await open(t, "#/top", { operator: true });
  await rows(page, "Namespaces").getByText("acme/default").waitFor();
  await inspect(page, "top-operator");
  await press(page, rows(page, "Tenants").getByRole("link", { name: "acme" }));
  await rows(page, "Operations").getByText("keys_max").waitFor();
  assert.equal(await page.getByText(markup).count(), 0);

  const traffic = { total: {}, nodes: 3, nodesReporting: 2 };
  const partial = create(GetTopResponseSchema, { traffic, missingNodes: { n3: "did not respond" } });
  await page.route(/\/GetTop\b/, (route) =>
    route.fulfill({ contentType: "application/proto", body: Buffer.from(toBinary(GetTopResponseSchema, partial)) }),
  );
  await page.getByText("Partial result from 2 of 3 nodes. n3 did not respond.").waitFor();
});

it("keeps the statistics on screen during an outage, and resumes updating afterwards", async (t) => {
  const page = await open(t, "#/top");
  await rows(page, "API keys").first().waitFor();
  await overOutage(page, () => rows(page, "API keys").first().waitFor());
  await cluster.client.kv.get("later");
  await rows(page, "Hottest keys").getByText("later").waitFor();
});
