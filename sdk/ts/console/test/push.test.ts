import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { it } from "node:test";
import { cluster, inspect, open, press, setUp } from "./rig.js";

setUp({ flags: ["--push-allow", "127.0.0.0/8"] });

it("shows a push target's health and attempts, and tests, pauses and resumes it by keyboard", async (t) => {
  let status = 200;
  const receiver = createServer((_, response) => response.writeHead(status).end(`<h5>No such route</h5> ${"x".repeat(400)}`));
  await once(receiver.listen(0, "127.0.0.1"), "listening");
  t.after(() => receiver.close().closeAllConnections());
  const url = `http://127.0.0.1:${(receiver.address() as AddressInfo).port}/jobs`;
  const { pushTargets } = cluster.client;
  await pushTargets.set("mails", { url, secretHeaders: { Authorization: "Bearer hunter2" } });
  await cluster.client.queue("mails").send("first");

  const page = await open(t, "#/queues?name=mails");
  const acknowledged = page.getByRole("row", { name: /acknowledged HTTP 200/ });
  const act = async (name: string) => {
    await press(page, page.getByRole("button", { name, exact: true }));
    await press(page, page.getByRole("dialog").getByRole("button", { name, exact: true }));
    await page.getByRole("dialog").waitFor({ state: "detached" });
  };
  await acknowledged.waitFor();
  status = 410;
  await cluster.client.queue("mails").send("second");
  await page.getByText("The target responded with 410 Gone.").waitFor();
  await page.getByRole("row", { name: /gone HTTP 410: <h5>No such route<\/h5>/ }).waitFor();
  await act("Send test");
  await page.getByText(/The test failed after .*HTTP 410: <h5>/).waitFor();
  assert.equal(await page.locator("h5").count(), 0);
  assert.doesNotMatch(await page.content(), /hunter2/);
  await inspect(page, "push");

  status = 200;
  await act("Send test");
  await page.getByText(/The test succeeded/).waitFor();
  await press(page, page.getByRole("button", { name: "Resume", exact: true }));
  await pushTargets.set("mails", { url: `${url}/v2`, secretHeaders: { Authorization: "Bearer hunter2" }, paused: true });
  await page.getByText(/The test succeeded/).waitFor({ state: "detached" });
  await press(page, page.getByRole("dialog").getByRole("button", { name: "Resume", exact: true }));
  await page.getByText("This has changed since you opened the dialog").waitFor();
  await page.keyboard.press("Escape");
  await act("Resume");
  await acknowledged.nth(1).waitFor();
  await act("Pause");
  assert.equal((await pushTargets.get("mails")).state, "paused");
  await press(page, page.getByRole("button", { name: "Resume", exact: true }));
  await cluster.shell(await page.locator("dialog .command code").innerText());
  assert.equal((await pushTargets.get("mails")).state, "active");

  const worker = await open(t, "#/queues?name=mails", { key: await cluster.shell("flotilla key token --allow queue-receive") });
  await worker.getByText("Authorization (secret)").waitFor();
  assert.equal(await worker.getByRole("button", { name: /Send test|Pause/ }).count(), 0);
});
