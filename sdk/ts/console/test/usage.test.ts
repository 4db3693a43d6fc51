import assert from "node:assert/strict";
import { it } from "node:test";
import { cluster, inspect, open, overOutage, press, setUp } from "./rig.js";

setUp({ flags: ["--data-shards", "1"] });

it("shows a tenant's usage and limits, and survives an outage", async (t) => {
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

it("warns when a queue reaches 80% of a limit, and names that queue", async (t) => {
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

it("shows a note when the credential lacks the permission to check every queue's usage", async (t) => {
  for (const [allow, notes] of Object.entries({ admin: 1, "admin,inspect": 0 })) {
    const page = await open(t, "#/usage", { key: await cluster.shell(`flotilla key create --allow ${allow}`) });
    await page.getByText("Current usage against limits").waitFor();
    assert.equal(await page.getByText("To check all, add the inspect permission.").count(), notes);
    assert.equal(await page.getByText("did not respond").count(), 0);
  }
});

it("sets the limits of an API key, and shows the requests that those limits reject", async (t) => {
  const page = await open(t, "#/api-keys");
  const dialog = page.getByRole("dialog");
  await press(page, page.getByRole("button", { name: "New API key" }));
  await dialog.getByLabel("Description").fill("reports");
  await dialog.getByLabel("Requests per second").fill("50");
  await dialog.getByLabel("Connections per node").fill("5");
  await press(page, dialog.getByRole("button", { name: "Create API key" }));
  const secret = await dialog.getByText(/^flk_/).innerText();
  await press(page, dialog.getByRole("button", { name: "I have saved it" }));
  await page.getByText("up to 50 requests/s, 5 connections").waitFor();

  await press(page, page.getByRole("button", { name: "Limits reports" }));
  await dialog.getByLabel("Requests per second").fill("1.5");
  await dialog.getByText("Requests per second must be a whole number.").waitFor();
  await dialog.getByLabel("Requests per second").fill("1");
  await dialog.getByLabel("Connections per node").fill("");
  await inspect(page, "api-key-limits");
  const command = await dialog.locator(".command code").innerText();
  await press(page, dialog.getByRole("button", { name: "Save limits" }));
  await page.getByText("up to 1 request/s", { exact: true }).waitFor();
  await inspect(page, "api-keys-limited");
  await cluster.shell(command);

  for (let status = 0; status !== 429;) {
    const response = await fetch(new URL("/v1/kv/k", page.url()), { headers: { Authorization: `Bearer ${secret}` } });
    await response.text();
    status = response.status;
  }
  await press(page, page.getByRole("link", { name: "Usage" }));
  await page.getByText(/Limits rejected \d+ % of your requests/).waitFor();
  await page.getByText("Request rate of an API key: 1 rejected.").waitFor();
  assert.match(await cluster.shell("flotilla quota list"), /api_key_requests_per_second .*\(warning\).* 1$/m);
  await inspect(page, "usage-throttled");
});
