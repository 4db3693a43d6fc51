import assert from "node:assert/strict";
import { it } from "node:test";
import { cluster, inspect, open, overOutage, press, setUp } from "./rig.js";

setUp({ flags: ["--data-shards", "1"] });

it("shows a tenant what it has used and may use, also over an outage", async (t) => {
  const write = (n: number) => Promise.all(Array.from({ length: n }, (_, i) => cluster.client.kv.put(`k${i}`, "v")));
  await write(42);
  await cluster.shell("flotilla tenant set-limits acme --limit keys_max=4321");
  const page = await open(t, "#/usage");
  const written = (n: string) => page.locator(".stat", { hasText: "Write units" }).getByText(n, { exact: true }).waitFor();
  await written("42");
  await page.getByText("4,321").waitFor();
  await press(page, page.getByText("Hourly data"));
  await page.getByRole("table", { name: "Usage by hour" }).waitFor();
  const byHour = await page.getByRole("table", { name: "Usage by hour" }).locator("td:nth-child(4)").allInnerTexts();
  assert.equal(
    byHour.reduce((sum, units) => sum + Number(units), 0),
    42,
  );
  await inspect(page, "usage");

  await overOutage(page, () => written("42"));
  await write(8);
  await press(page, page.getByRole("button", { name: "30 days" }));
  await written("50");
  await page.reload();
  await page.getByText("in the last 30 days").waitFor();
  await written("50");
});
