import assert from "node:assert/strict";
import { it } from "node:test";
import { cluster, inspect, open, overOutage, press, setUp } from "./rig.js";

setUp({}, async () => {
  const { schedules } = cluster.client;
  await schedules.put("nightly", { cron: "30 2 * * *", zone: "Europe/Berlin", queue: "reports", body: '{"report":"all"}' });
  await schedules.put("<i>launch</i>", { at: new Date("2099-01-31T08:00:00Z"), queue: "mails", body: Uint8Array.of(0, 255) });
  await schedules.put("tick", { everyMs: 1000, queue: "ticks" });
  await schedules.run("nightly");
});

const isPaused = async (name: string) => (await cluster.client.schedules.get(name))?.paused;

it("pauses a schedule by keyboard, and resumes it with the displayed CLI command", async (t) => {
  const page = await open(t, "#/schedules");
  await page.getByRole("row", { name: /nightly 30 2 \* \* \* Europe\/Berlin reports in / }).waitFor();
  await page.getByRole("row", { name: /tick .* skipping runs/ }).waitFor();
  await press(page, page.getByRole("button", { name: "Pause <i>launch</i>" }));
  await inspect(page, "schedules-pause");
  assert.equal(await isPaused("<i>launch</i>"), false, "the schedule must not pause before the user confirms");
  await press(page, page.getByRole("button", { name: "Pause", exact: true }));
  await page.getByRole("row", { name: /launch.* paused/ }).waitFor();
  assert.equal(await isPaused("<i>launch</i>"), true);
  await inspect(page, "schedules");

  await press(page, page.getByRole("button", { name: "Resume <i>launch</i>" }));
  await cluster.shell(await page.locator("dialog .command code").innerText());
  assert.equal(await isPaused("<i>launch</i>"), false);
});

it("does not pause a schedule that was replaced while the dialog was open", async (t) => {
  const { schedules } = cluster.client;
  await schedules.put("replaced", { cron: "0 0 1 1 *", queue: "first" });
  const page = await open(t, "#/schedules?name=replaced");
  await page.getByRole("button", { name: "Pause replaced" }).click();
  await schedules.put("replaced", { cron: "0 0 1 1 *", queue: "second" });
  await page.getByRole("button", { name: "Pause", exact: true }).click();
  await page.getByText("This has changed since you opened the dialog").waitFor();
  assert.equal(await isPaused("replaced"), false);
});

it("shows past and upcoming runs in a calendar", async (t) => {
  const page = await open(t, "#/schedules?name=nightly");
  await page.getByRole("row", { name: / queued manual run/ }).waitFor();
  await cluster.client.queue("reports").receive({ visibilityMs: 3_600_000 });
  await page.getByRole("row", { name: /\d running manual run/ }).waitFor();
  assert.equal(await page.getByRole("table", { name: "Next runs" }).getByRole("row").count(), 1 + 5);
  await inspect(page, "schedule");
  await press(page, page.getByRole("button", { name: "Next month" }));
  await page.getByRole("cell", { name: "15 1 upcoming" }).waitFor();
});

it("lists skipped runs, including runs missed during an outage", async (t) => {
  const page = await open(t, "#/schedules?name=tick");
  await page.getByText("the previous run was still active").first().waitFor();
  await page.getByText(/^skipping runs: \d+ so far$/).waitFor();
  await page.getByText("an earlier message is still unacknowledged").waitFor();
  await overOutage(page);
  await page.getByText("missed during a pause or outage").first().waitFor();
  await press(page, page.getByRole("link", { name: /skipped/ }).first());
  await page.getByRole("heading", { name: /^History for \d{4}-\d\d-\d\d$/ }).waitFor();
  await inspect(page, "schedule-left-out");
});
