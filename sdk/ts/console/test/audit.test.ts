import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { it } from "node:test";
import type { Page } from "playwright-core";
import { cluster, inspect, open, overOutage, press, reach, setUp } from "./rig.js";

const formula = '=SUM(1,"<b>2</b>")';

setUp({ flags: ["--data-shards", "1"] }, async () => {
  const { tenant } = cluster.client;
  await cluster.shell("flotilla tenant create neighbor");
  await tenant.createNamespaces(Array.from({ length: 55 }, (_, i) => `team-${i}`));
  await tenant.setNamespaceProtection("team-1", true);
  await cluster.shell("flotilla namespace delete team-2 --tenant acme");
  await tenant.createApiKey({ description: "billing", allowList: ["2001:db8::/32"] });
  await cluster.client.locks.acquire(formula);
  await cluster.client.locks.forceRelease(formula);
});

async function downloaded(page: Page): Promise<string> {
  const [file] = await Promise.all([page.waitForEvent("download"), press(page, page.getByRole("button", { name: "Download" }))]);
  await page.getByRole("dialog").waitFor({ state: "detached" });
  return readFile(await file.path(), "utf8");
}

it("lists, pages and filters a tenant's audit entries by keyboard, and survives an outage", async (t) => {
  const page = await open(t, "#/audit");
  const table = page.getByRole("table", { name: "Audit log" });
  await table.getByText(formula).waitFor();
  await table.getByText('API key "billing" created').waitFor();
  await press(page, page.getByRole("button", { name: "Next" }));
  await table.getByText("created with the plan").waitFor();
  assert.doesNotMatch(await table.innerText(), /neighbor/);
  await press(page, page.getByRole("button", { name: "Previous" }));
  await table.getByText(formula).waitFor();
  await inspect(page, "audit");
  await overOutage(page, () => table.getByText(formula).waitFor());

  await reach(page, page.getByLabel("Action contains"));
  await page.keyboard.type(" delete \n");
  await table.getByText(formula).waitFor({ state: "detached" });
  const rows = await table.locator("tbody tr").allInnerTexts();
  assert.equal(rows.length, 1);
  assert.match(rows.join(), /operator.*DeleteNamespaces\s+team-2/s);
  assert.doesNotMatch(rows.join(), /127\.0\.0\.1/, "an operator's address is hidden");
  await press(page, page.getByRole("link", { name: "Clear filters" }));
  await table.getByText(formula).waitFor();
});

it("exports the same entries as the CLI, and escapes spreadsheet formulas", async (t) => {
  const page = await open(t, "#/audit?since=7d");
  const offered = async () => cluster.shell((await page.getByRole("dialog").locator("code").innerText()).replace(/ > .*/, ""));
  await press(page, page.getByRole("button", { name: "Export" }));
  const expected = await offered();
  await inspect(page, "audit-export");
  const csv = await downloaded(page);
  assert.equal(csv.trim(), expected.trim());
  assert.ok(csv.includes(`,"'=SUM(1,""<b>2</b>"")",`));

  await press(page, page.getByRole("button", { name: "Export" }));
  await page.getByLabel("Format").selectOption("JSON lines");
  await page.getByText("--format jsonl").waitFor();
  const parse = (text: string) =>
    text
      .trim()
      .split("\n")
      .map((line) => JSON.parse(line));
  const lines = parse(await offered());
  assert.deepEqual(parse(await downloaded(page)), lines);
  const ids = [];
  for await (const { id } of cluster.client.tenant.auditLog()) {
    ids.push(id);
  }
  assert.deepEqual(
    ids,
    lines.map(({ id }) => id),
  );
});
