import assert from "node:assert/strict";
import { it } from "node:test";
import { cluster, inspect, open, overOutage, press, setUp } from "./rig.js";
import { User } from "./user.js";

setUp();

it("manages a trigger by keyboard, and shows its lag across an outage", async (t) => {
  const { triggers, kv } = cluster.client;
  const page = await open(t, "#/triggers");
  const click = (name: string) => press(page, page.getByRole("button", { name, exact: true }));
  await click("New trigger");
  await page.getByRole("textbox", { name: /^Name/ }).fill("index");
  await page.getByRole("textbox", { name: /^Key prefix/ }).fill("users/ ");
  await page.getByRole("textbox", { name: /^Queue/ }).fill("reindex");
  await page.getByLabel("Send deletions").uncheck();
  await inspect(page, "triggers-new");
  await click("Create trigger");
  await page.getByRole("row", { name: /index users\/ put, expire reindex active caught up/ }).waitFor();

  await click("Edit index");
  await page.getByLabel("Include values").check();
  await cluster.shell(await page.locator("dialog .command code").innerText());
  const { settings } = await triggers.get("index");
  assert.deepEqual(settings, { prefix: "users/", queue: "reindex", kinds: ["put", "expire"], includeValues: true });
  await page.getByLabel("Include values").uncheck();
  await page.getByLabel("Send deletions").check();
  await cluster.shell(await page.locator("dialog .command code").innerText());
  assert.deepEqual((await triggers.get("index")).settings, { prefix: "users/", queue: "reindex", kinds: [], includeValues: false });
  await click("Cancel");
  await page.getByRole("row", { name: /index users\/ reindex/ }).waitFor();

  await click("Pause index");
  await click("Pause");
  await page.getByRole("row", { name: /paused caught up/ }).waitFor();
  await kv.put("users/1", "Ada");
  await page.getByRole("row", { name: /paused .* 1 revision/ }).waitFor();
  await inspect(page, "triggers");
  await overOutage(page);
  await click("Resume index");
  await click("Resume");
  await page.getByRole("row", { name: /active caught up 1/ }).waitFor();

  await click("Delete index");
  await page.getByRole("dialog").getByRole("textbox").fill("index");
  await click("Delete");
  await page.getByText("There are no triggers here.").waitFor();
});

it("keeps the stored space of a prefix, and changes only the version that the dialog showed", async (t) => {
  const { triggers } = cluster.client;
  await triggers.set("spaced", { prefix: "a ", queue: "first" });
  const user = new User(await open(t, "#/triggers"));
  await user.click("Edit spaced");
  await user.type("Queue", "second");
  await user.submit("Save trigger");
  assert.equal((await triggers.get("spaced")).settings?.prefix, "a ");

  await user.page.getByRole("link", { name: "second" }).waitFor();
  await user.click("Delete spaced");
  await triggers.set("spaced", { prefix: "b/", queue: "third" });
  await user.type("Type spaced to continue", "spaced");
  await user.click("Delete");
  await user.sees("This has changed since you opened the dialog");
  assert.equal((await triggers.get("spaced")).settings?.queue, "third");
});
