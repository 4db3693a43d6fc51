import assert from "node:assert/strict";
import { it } from "node:test";
import { ratesOf, type Sample, withSample } from "../src/pages/usage/rates.js";
import { cluster, inspect, open, overOutage, press, setUp } from "./rig.js";

setUp({ flags: ["--data-shards", "1"] });

it("shows a tenant what it has used and may use, also over an outage", async (t) => {
  const write = (n: number) => Promise.all(Array.from({ length: n }, (_, i) => cluster.client.kv.put(`k${i}`, "v")));
  await write(42);
  await cluster.shell("flotilla tenant set-limits acme --limit keys_max=4321");
  const page = await open(t, "#/usage");
  const written = (n: string) => page.locator(".stat", { hasText: "Write units" }).getByText(n, { exact: true }).waitFor();
  await written("42");
  await page.getByText("4,321", { exact: true }).waitFor();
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

it("warns from 80 % of a limit, and names the queue", async (t) => {
  await cluster.shell("flotilla tenant set-limits acme --limit messages_max=100; seq 79 | flotilla queue send mails --lines");
  const page = await open(t, "#/usage");
  const quota = page.getByRole("listitem").filter({ hasText: "Messages per queue" });
  const warning = page.getByText("At 80 % of the limit or more: messages per queue.");
  await quota.getByText("79 of 100").waitFor();
  assert.equal(await warning.count(), 0);
  await cluster.client.queue("mails").send("80");
  await page.reload();
  await warning.waitFor();
  await inspect(page, "usage-warning");
  assert.match(
    await cluster.shell(await page.locator(".command code").innerText()),
    /messages_max +80 +100 +80% \(warning\) +default +mails/,
  );
  await press(page, quota.getByRole("link"));
  await page.getByRole("heading", { name: "mails" }).waitFor();
});

it("says when the credential cannot check every queue", async (t) => {
  for (const [allow, notes] of Object.entries({ admin: 1, "admin,inspect": 0 })) {
    const page = await open(t, "#/usage", { key: await cluster.shell(`flotilla key create --allow ${allow}`) });
    await page.getByText("Current usage against limits").waitFor();
    assert.equal(await page.getByText("To check all, add the inspect permission.").count(), notes);
    assert.equal(await page.getByText("did not respond").count(), 0);
  }
});

it("measures rates over the last minute", () => {
  let samples: Sample[] = [];
  const rates = [0, 1500, 3000, 4500, 4500, 4500, 4500, 4500].map((requests, i) => {
    samples = withSample(samples, { at: i * 15_000, since: 0, requests, bytes: 0 });
    return ratesOf(samples)?.["requests_per_second"];
  });
  assert.deepEqual(rates, [undefined, undefined, undefined, 100, 75, 50, 25, 0]);
  assert.equal(ratesOf(withSample(samples, { at: 120_000, since: 1, requests: 9000, bytes: 0 })), undefined);
});
