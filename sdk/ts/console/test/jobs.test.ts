import assert from "node:assert/strict";
import { it } from "node:test";
import { cluster, inspect, open, overOutage, setUp } from "./rig.js";
import { User } from "./user.js";

setUp();

it("lists, finds, retries and cancels jobs by keyboard", async (t) => {
  const queue = cluster.client.queue("reports");
  await queue.set({ jobRetentionMs: 3_600_000, visibilityMs: 3_600_000 });
  const receive = async () => (await queue.receive())[0] ?? assert.fail("no job is ready");
  const { id } = await queue.send('{"month":"January"}');
  await (await receive()).nack({ reason: `<h5>disk full</h5> ${"x".repeat(300)}` });
  await (await receive()).nack({ reason: "no such customer", deadLetter: true });

  const page = await open(t, "#/queues?name=reports");
  const user = new User(page, "keyboard");
  await user.sees("No jobs are running.");
  await user.click("dead");
  await page.getByRole("table", { name: "Jobs" }).getByText("no such customer").waitFor();
  await inspect(page, "jobs");
  await user.follow(`Job ${id}`);
  await page.getByRole("row", { name: /^1 <h5>disk full/ }).waitFor();
  await user.sees("January");
  await inspect(page, "job");

  const viewer = await open(t, `#/queues?name=reports&job=${id}`, { key: await cluster.shell("flotilla key token --allow inspect") });
  await viewer.getByText("no such customer").waitFor();
  assert.equal(await viewer.getByRole("button", { name: /Retry|Cancel job/ }).count(), 0);
  await viewer.close();

  await user.click("Retry");
  await user.submit("Retry");
  const running = await receive();
  await overOutage(page);
  await running.reportProgress("page 3 of 9");
  await user.sees("page 3 of 9");
  await user.click("Cancel job…");
  await user.confirm("Cancel job", String(id));
  await page.getByText("canceled", { exact: true }).waitFor();
  await assert.rejects(running.ack(), { reason: "RECEIPT_STALE" });

  const find = async (text: string) => {
    await user.use(page.locator("a.under"));
    await user.type("Job ID", text);
    await page.keyboard.press("Enter");
  };
  await find("999999");
  await user.sees("This queue has no job with this ID.");
  await find(String((await queue.send("later", { delayMs: 3_600_000 })).id));
  await user.click("Run now");
  await user.submit("Run now");
  const later = await receive();
  later.setResult("report.pdf");
  await later.ack();
  await user.sees("report.pdf");
  assert.match(await cluster.shell(await page.locator(".command code").innerText()), /result +report.pdf/);
});

it("shows the kind, group and arguments of a job after its message is gone, and a snoozed job", async (t) => {
  const queue = cluster.client.queue("imports");
  await queue.set({ jobRetentionMs: 3_600_000, visibilityMs: 3_600_000 });
  const { id } = await queue.send(`<b>rows</b> ${"x".repeat(300)}`, { group: "customer-7", attributes: { kind: "import" } });
  await (await queue.receive())[0]?.snooze(3_600_000);
  const user = new User(await open(t, "#/queues?name=imports&state=delayed"));
  await user.page.getByRole("row", { name: /import <b>rows<\/b> x+… group customer-7/ }).waitFor();
  await inspect(user.page, "jobs-summary");
  await user.follow(`Job ${id}`);
  await user.sees("the end of its delay or snooze");
  await user.click("Cancel job…");
  await user.confirm("Cancel job", String(id));
  for (const text of ["Only the start of 312 B is kept.", "<b>rows</b>", "customer-7"]) {
    await user.sees(text);
  }
});
