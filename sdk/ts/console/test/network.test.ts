import assert from "node:assert/strict";
import { afterEach, it } from "node:test";
import type { Page } from "playwright-core";
import { cluster, inspect, open, overOutage, press, reach, setUp } from "./rig.js";

setUp({ flags: ["--data-shards", "1"] });
afterEach(() => cluster.shell("flotilla allowlist clear --tenant acme"));

const click = (page: Page, name: string) => press(page, page.getByRole("button", { name, exact: true }));
const ranges = async (keyId = "") => (await cluster.client.tenant.allowList({ keyId })).ranges;

async function type(page: Page, label: string | RegExp, text: string): Promise<void> {
  await reach(page, page.getByLabel(label));
  await page.keyboard.press("ControlOrMeta+a");
  await page.keyboard.press("Delete");
  await page.keyboard.insertText(text);
}

async function save(page: Page): Promise<void> {
  await click(page, "Save");
  await page.getByRole("dialog").waitFor({ state: "detached" });
}

it("edits allow-lists and origins by keyboard, and keeps them on screen during an outage", async (t) => {
  const { id } = await cluster.client.tenant.createApiKey({ description: "billing service" });
  const page = await open(t, "#/network");
  await page.getByText("Every IP address is allowed").waitFor();
  await click(page, "Edit allow-list");
  await type(page, "Allowed addresses", "127.0.0.1/8");
  await click(page, "Save");
  await page.getByText("use 127.0.0.0/8 for the range").waitFor();
  await type(page, "Allowed addresses", "\ufeff127.0.0.0/8 # here\r\n 2001:db8:1234:5678:9abc:def0:1234:5678/128, \n");
  await save(page);
  assert.deepEqual(await ranges(), ["127.0.0.0/8", "2001:db8:1234:5678:9abc:def0:1234:5678/128"]);

  await click(page, `Edit the allow-list of API key ${id}`);
  await type(page, "Allowed addresses", "203.0.113.0/24");
  await cluster.shell(await page.getByRole("dialog").locator("code", { hasText: "203.0.113.0/24" }).innerText());
  assert.deepEqual(await ranges(id), ["203.0.113.0/24"]);
  await save(page); // the CLI has just stored an identical list, so saving does not conflict

  await click(page, "Edit origins");
  await type(page, "Allowed origins", "https://app.example.com");
  await save(page);
  await page.getByText("https://app.example.com").waitFor();
  await overOutage(page, () => page.getByText("203.0.113.0/24").waitFor());
  await inspect(page, "network");

  await click(page, "Edit allow-list");
  await type(page, "Allowed addresses", "");
  await page.getByRole("button", { name: "Save", disabled: true }).waitFor();
  await type(page, /to continue/, "acme");
  await save(page);
  assert.deepEqual(await ranges(), []);
});

it("reports a concurrent change to the allow-list, and merges both edits", async (t) => {
  await cluster.client.tenant.setAllowList(["127.0.0.1", "192.0.2.0/24"]);
  const page = await open(t, "#/network");
  await click(page, "Edit allow-list");
  await type(page, "Allowed addresses", "127.0.0.1\n192.0.2.0/24\n198.51.100.7");
  await cluster.client.tenant.setAllowList(["127.0.0.1", "203.0.113.0/24"]);
  await click(page, "Save");
  await page.getByText("Someone else changed this list").waitFor();
  assert.deepEqual(await ranges(), ["127.0.0.1", "203.0.113.0/24"]);
  await inspect(page, "network-conflict");
  await click(page, "Merge their changes");
  await save(page);
  assert.deepEqual(await ranges(), ["127.0.0.1", "198.51.100.7", "203.0.113.0/24"]);
});

it("displays a CLI command for allowed origins that does not overwrite a concurrent change", async (t) => {
  await cluster.client.tenant.setOrigins(["https://old.example"]);
  const page = await open(t, "#/network");
  await click(page, "Edit origins");
  await type(page, "Allowed origins", "https://*.mine.example");
  await cluster.shell("flotilla origin add https://theirs.example");
  await cluster.shell(await page.getByRole("dialog").locator("code", { hasText: "mine.example" }).innerText());
  assert.deepEqual([...(await cluster.client.tenant.origins())].sort(), ["https://*.mine.example", "https://theirs.example"]);
});

it("asks for confirmation before saving an allow-list that locks the user out", async (t) => {
  const page = await open(t, "#/network");
  await click(page, "Edit allow-list");
  await type(page, "Allowed addresses", "203.0.113.0/24");
  await click(page, "Save");
  await page.getByText("Add your address, 127.0.0.1,").waitFor();
  assert.deepEqual(await ranges(), []);
  await reach(page, page.getByLabel("Save anyway"));
  await page.keyboard.press("Space");
  await type(page, /to continue/, "acme");
  await inspect(page, "network-lockout");
  await save(page);
  await page.getByText("127.0.0.1 is not on the tenant's allow-list").first().waitFor();
  await cluster.shell("flotilla allowlist add 127.0.0.1 --tenant acme");
  await page.getByText("Only these addresses are allowed").waitFor();
});

it("manages deletion protection, origins and token issuers through the SDK", async () => {
  const { tenant } = cluster.client;
  await tenant.setProtection(true);
  assert.equal(await tenant.protection(), true);
  const ifVersion = await tenant.originsVersion();
  await tenant.setOrigins(["https://first.example"], { ifVersion });
  await assert.rejects(tenant.setOrigins([], { ifVersion }), { reason: "VERSION_MISMATCH" });
  const issuer = { issuer: "https://issuer.invalid", rules: [{ claims: { sub: "x" }, permissions: [{ actions: ["read"] }] }] } as const;
  await tenant.setIssuer("ci", issuer, { ifVersion: 0n });
  await assert.rejects(tenant.setIssuer("ci", issuer, { ifVersion: 0n }), { reason: "VERSION_MISMATCH" });
  await tenant.deleteIssuer("ci", { ifVersion: await tenant.issuerVersion("ci") });
});
