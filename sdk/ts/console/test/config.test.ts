import assert from "node:assert/strict";
import { it } from "node:test";
import { createClient } from "@flotilla/client";
import type { Page } from "playwright-core";
import { cluster, inspect, open, overOutage, press, setUp, signIn } from "./rig.js";
import { User } from "./user.js";

const limits = (orders: number, region = "eu") =>
  `# What the shop takes\norders_max: ${orders}\nretries: 3\ntimeout: 5s\nqueue: mails\nregion: ${region}\n`;
const yaml = { contentType: "yaml" };
let ada: { id: string; secret: string };

setUp({}, async () => {
  ada = await cluster.client.tenant.createApiKey({ description: "Ada's laptop" });
});

const button = (page: Page, name: string) => page.getByRole("button", { name, exact: true });
const text = (page: Page) => page.getByLabel("Document content");
const served = async (name: string) => (await cluster.client.configs.get(name))?.text();

it("shows who changed what, and rolls back by keyboard", async (t) => {
  using hers = createClient({ url: cluster.apiUrl, apiKey: ada.secret });
  await hers.configs.publish("limits", limits(100), { ...yaml, comment: "first limits" });
  await hers.configs.publish("limits", limits(500), { ...yaml, comment: "more for the sale" });
  await hers.configs.publish("limits", limits(900, "us"), { ...yaml, comment: "try another region", rollout: { percent: 10 } });
  const page = await open(t, "#/config");
  await page.getByRole("row", { name: /limits version 2 version 3 to 10 % of clients .* Ada's laptop try another region/ }).waitFor();
  await inspect(page, "config-list");
  await press(page, page.getByRole("link", { name: "limits" }));
  await page.locator("ins", { hasText: "orders_max: 900" }).waitFor();
  await inspect(page, "config");

  await press(page, page.getByRole("link", { name: /^Version 1/ }));
  await press(page, button(page, "Roll back to this"));
  await page.getByRole("dialog").locator("del", { hasText: "orders_max: 500" }).waitFor();
  await inspect(page, "config-rollback");
  await press(page, button(page, "Roll back"));
  await page.getByText("Version 1 was republished as version 4.").waitFor();
  assert.equal(await served("limits"), limits(100));
});

it("shows which versions the clients use, and their errors", async (t) => {
  const { configs } = cluster.client;
  await configs.publish("watched", "1");
  const version = Number(await configs.publish("watched", "2"));
  const page = await open(t, "#/config?name=watched");
  await page.getByText("No client is watching this document.").waitFor();

  const stop = new AbortController();
  t.after(() => stop.abort());
  const fetchConfigs = (request: object) =>
    fetch(`${cluster.apiUrl}/flotilla.v1.ConfigService/FetchConfigs`, {
      method: "POST",
      headers: { Authorization: `Bearer ${ada.secret}`, "Content-Type": "application/json" },
      body: JSON.stringify({ names: ["watched"], ...request }),
      signal: stop.signal,
    });
  const { documents } = (await (await fetchConfigs({})).json()) as { documents: [{ serial: string }] };
  const rejection = { name: "watched", version: version - 1, rejected_version: version, error: "<b>too high</b>" };
  for (const watcher of [
    { watcher_id: "a", reports: [{ name: "watched", version }] },
    { watcher_id: "b", subject: "host-b", reports: [rejection] },
    {},
  ]) {
    fetchConfigs({ ...watcher, known_serials: [documents[0].serial], wait: "600s" }).catch(() => {}); // aborted when the test ends
  }
  await page.getByText(`1 of 2 targeted clients confirmed version ${version}.`).waitFor();
  await page.getByRole("row", { name: "Unknown (no reports) 1" }).waitFor();
  await page.getByRole("row", { name: /<b>too high<\/b>.*host-b/ }).waitFor();
  await inspect(page, "config-clients");
});

it("does not roll back over a version that the user has not seen", async (t) => {
  const { configs } = cluster.client;
  await configs.publish("raced", "1");
  await configs.publish("raced", "2");
  const page = await open(t, "#/config?name=raced&version=1");
  await button(page, "Roll back to this").click();
  const line = await page.locator("dialog .command code").innerText();
  await configs.publish("raced", "3");
  await button(page, "Roll back").click();
  await page.getByText("This has changed since you opened the dialog").waitFor();
  await assert.rejects(cluster.shell(line));
  assert.equal(await served("raced"), "3");
  await cluster.shell(line.replace("--expect 2", "--expect 3"));
  assert.equal(await served("raced"), "1");
});

it("keeps the percentage and labels of a rollout unless the user changes them, and shows warnings", async (t) => {
  const { configs } = cluster.client;
  const labels = { ring: "canary" };
  await configs.publish("staged", "zip: 1", yaml);
  await configs.publish("staged", "zip: 2", { ...yaml, rollout: { percent: 10, labels } });
  const page = await open(t, "#/config?name=staged");
  const percent = page.getByLabel("Rollout percentage");
  await button(page, "Edit").click();
  assert.equal(await percent.inputValue(), "10");
  await text(page).fill("size: 1e3");
  await button(page, "Review and publish").click();
  await page.getByRole("dialog", { name: "to 10 % of clients with ring=canary" }).waitFor();
  const sent = page.waitForRequest(/\/PublishConfig$/);
  await button(page, "Publish").click();
  assert.ok((await sent).postDataBuffer()?.includes("canary"), "a cluster that is being upgraded needs the audience");
  await page.getByText("Version 3 is published. Warning: line 1: 1e3 is a string").waitFor();
  assert.deepEqual((await configs.info("staged"))?.rollout, { version: 3n, percent: 10, labels });

  await page.getByRole("heading", { name: "Version 3" }).waitFor();
  await button(page, "Edit").click();
  await percent.fill("100");
  await button(page, "Review and publish").click();
  await button(page, "Publish").click();
  await page.getByText("Version 4 is published.").waitFor();
  assert.deepEqual((await configs.info("staged"))?.rollout, { version: 4n, percent: 100, labels });
});

it("shows a conflict to the second editor, and keeps both edits", async (t) => {
  await cluster.client.configs.publish("shared", limits(100).replaceAll("\n", "\r\n"), yaml);
  const [first, second] = await Promise.all([open(t, "#/config?name=shared", { key: ada.secret }), open(t, "#/config?name=shared")]);
  for (const [page, typed] of [
    [first, limits(200)],
    [second, limits(100, "us")],
  ] as const) {
    await page.getByText("Full document").waitFor();
    assert.equal(await text(page).count(), 0, "the editor must stay hidden until Edit is pressed");
    await press(page, button(page, "Edit"));
    await text(page).fill(typed);
    await press(page, button(page, "Review and publish"));
  }
  await press(first, button(first, "Publish"));
  await first.getByText("Version 2 is published.").waitFor();
  await press(second, button(second, "Publish"));
  await second.getByRole("alert").filter({ hasText: "Ada's laptop published version 2" }).waitFor();
  assert.equal(await text(second).inputValue(), limits(100, "us"));
  await inspect(second, "config-overtaken");

  await press(second, button(second, "Merge their changes"));
  await press(second, button(second, "Review and publish"));
  await press(second, button(second, "Publish"));
  await first.locator("ins", { hasText: "region: us" }).waitFor();
  assert.equal(await served("shared"), limits(200, "us").replaceAll("\n", "\r\n"));
});

it("keeps a draft through token expiry, navigation, an outage and a rejection", async (t) => {
  await cluster.client.configs.publish("kept", "{}");
  const brief = await cluster.client.tenant.createApiKey();
  using client = createClient({ url: cluster.apiUrl, apiKey: brief.secret });
  const page = await open(t, "#/config?name=kept", { key: (await client.tenant.token()).token });
  await button(page, "Edit").click();
  await text(page).fill('{"half": ');
  await cluster.client.tenant.revokeApiKey(brief.id);
  await page.getByRole("dialog", { name: "Sign in again" }).waitFor();
  await inspect(page, "sign-in-again");
  await page.keyboard.press("Escape");
  await signIn(page, cluster.apiKey);
  await page.getByRole("link", { name: "Configuration" }).first().click();
  await page
    .getByRole("row", { name: /kept your draft/ })
    .getByRole("link")
    .click();
  assert.equal(await text(page).inputValue(), '{"half": ');

  await button(page, "Review and publish").click();
  await button(page, "Publish").click();
  await page.getByRole("dialog").getByRole("alert").filter({ hasText: /JSON/ }).waitFor();
  await page.keyboard.press("Escape");
  await text(page).fill('{"half": "and whole"}');
  await button(page, "Review and publish").click();
  await button(page, "Publish").waitFor();
  await overOutage(page, () => button(page, "Publish").click());
  // The call is retried automatically for a while. If the node starts too late, the dialog shows an error and the user retries.
  const published = page.getByText("version 2 is served");
  await published.or(page.getByRole("dialog").getByRole("alert")).first().waitFor();
  if (await page.getByRole("dialog").getByRole("alert").isVisible()) {
    await button(page, "Publish").click();
  }
  await published.waitFor();
  assert.equal(await served("kept"), '{"half": "and whole"}');
});

it("creates a document, and shows an equivalent CLI command for any content", async (t) => {
  const [name, typed] = ["-<b>'שלום'</b>", "it's $HOME `id` \\n !!\n\t<script>alert(1)</script>\nمرحبا\n"];
  await cluster.client.tenant.createNamespaces(["other"]);
  const page = await open(t, "#/config?ns=other");
  await press(page, button(page, "New document"));
  await page.keyboard.type(`${name}\n`);
  await press(page, button(page, "Create it"));
  await text(page).fill(typed);
  await page.getByLabel("Type").selectOption("text/plain");
  await page.getByLabel("Comment").fill("--help 'me'");
  await button(page, "Review and publish").click();
  await page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
  await press(page, page.getByRole("dialog").getByRole("button", { name: "Copy as command" }));
  await button(page, "Copied").waitFor();
  await cluster.shell(await page.evaluate(() => navigator.clipboard.readText()));
  const made = await cluster.client.namespace("other").configs.get(name);
  assert.deepEqual([made?.text(), made?.comment], [typed, "--help 'me'"]);
});

it("compares a draft with the served version, and keeps its audience after a colleague aborts the rollout", async (t) => {
  const { configs } = cluster.client;
  const labels = { ring: "a=b,c" };
  await configs.publish("aborted", limits(100), yaml);
  const version = await configs.publish("aborted", limits(900), { ...yaml, rollout: { percent: 10, labels } });
  const user = new User(await open(t, "#/config?name=aborted"));
  await user.click("Edit");
  await user.type("Document content", limits(900, "us"));
  await user.click("Review and publish");
  await user.dialog.locator("ins", { hasText: "orders_max: 900" }).waitFor();
  await cluster.shell("flotilla config rollout aborted --abort");
  await user.click("Publish");
  await user.sees("This has changed since you opened the dialog");
  await user.submit("Cancel");

  await user.sees("The rollout has ended since you started editing.");
  await user.click("Review and publish");
  await user.dialog.locator("del", { hasText: "orders_max: 100" }).waitFor();
  await user.runCommand();
  assert.deepEqual((await configs.info("aborted"))?.rollout, { version: version + 1n, percent: 10, labels });
  assert.equal(await served("aborted"), limits(100));
  await user.sees("The stored version already matches your draft.");
});

it("does not merge the content of an aborted rollout into a draft", async (t) => {
  const { configs } = cluster.client;
  await configs.publish("merged", limits(100), yaml);
  const user = new User(await open(t, "#/config?name=merged"));
  await user.click("Edit");
  await user.type("Document content", limits(100, "us"));
  await configs.publish("merged", limits(900), { ...yaml, rollout: { percent: 10 } });
  await cluster.shell("flotilla config rollout merged --abort");
  await user.sees("Its rollout was aborted.");
  // The conflict is loaded again when the page sees the end of the rollout, which could replace the button during the click.
  await user.page.getByText("It replaces version").waitFor({ state: "detached" });
  await user.click("Merge their changes");
  assert.equal(await text(user.page).inputValue(), limits(100, "us"));
});

it("widens only the rollout that the user saw", async (t) => {
  const { configs } = cluster.client;
  const labels = { ring: "canary" };
  await configs.publish("widened", "1");
  const version = await configs.publish("widened", "2", { rollout: { percent: 10, labels } });
  const user = new User(await open(t, "#/config?name=widened"), "keyboard");
  await user.click("Widen…");
  await user.type("Rollout percentage", "20");
  await inspect(user.page, "config-widen");
  await cluster.shell("flotilla config rollout widened --percent 50");
  await user.click("Set percentage");
  await user.sees("This has changed since you opened the dialog");
  await user.submit("Cancel");
  await user.sees("is served to 50 %");
  await user.click("Widen…");
  await user.type("Rollout percentage", "75");
  await user.submit("Set percentage");
  assert.deepEqual((await configs.info("widened"))?.rollout, { version, percent: 75, labels });
});
