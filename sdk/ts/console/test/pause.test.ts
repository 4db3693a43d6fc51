import assert from "node:assert/strict";
import { it } from "node:test";
import { cluster, inspect, open, setUp } from "./rig.js";
import { User } from "./user.js";

setUp({ flags: ["--data-shards", "1"] });

const changed = "This has changed since you opened the dialog";

it("pauses a queue by keyboard, shows who and why, and ends only the pause that the dialog showed", async (t) => {
  const queue = cluster.client.queue("mails");
  await cluster.shell("flotilla queue set mails --attempt-timeout 10m");
  await queue.send("hello");
  const { secret } = await cluster.client.tenant.createApiKey({ description: "on call" });
  const user = new User(await open(t, "#/queues?name=mails", { key: secret }), "keyboard");
  await user.sees(/Time limit per attempt/);
  await user.click("Pause queue…");
  await user.type("Reason", "<b>provider</b> is down");
  await user.submit("Pause");
  await user.sees(/Paused .* by .*on call.*: <b>provider<\/b> is down/);
  assert.deepEqual(await queue.receive(), []);
  await inspect(user.page, "queue-paused");

  await user.click("Unpause queue…");
  await cluster.shell(`${await user.command()} && flotilla queue pause mails --reason 'another incident'`);
  await user.click("Unpause");
  await user.sees(changed);
  assert.deepEqual(await queue.receive(), []);
  await user.submit("Cancel");
  await user.sees("another incident");
  await user.click("Unpause queue…");
  await user.submit("Unpause");
  assert.equal((await queue.receive()).length, 1);

  await user.click("Pause queue…");
  await user.runCommand();
  await user.use(user.page.locator("a.under"));
  await user.page.getByRole("row", { name: /mails paused/ }).waitFor();
});

it("lists groups by backlog, and pauses and limits one group", async (t) => {
  const queue = cluster.client.queue("imports");
  await queue.set({ visibilityMs: 3_600_000 });
  await Promise.all(["small", "<i>large", "<i>large", "<i>large", "", ""].map((group) => queue.send("row", { group })));
  const user = new User(await open(t, "#/queues?name=imports"));
  const table = user.page.getByRole("table", { name: "Groups" });
  const row = (name: RegExp) => table.getByRole("row", { name }).waitFor();
  await row(/^small 1 0/);
  assert.deepEqual(
    (await table.locator("td:first-child").allInnerTexts()).map((name) => name.trim()),
    ["<i>large", "(no group)", "small"],
  );

  await user.click("Pause ungrouped messages");
  await user.submit("Pause");
  await user.sees("1 paused group");
  await user.click("Limit group <i>large");
  await user.type("Max in flight", "1.5");
  await user.sees("must be a whole number");
  await user.type("Max in flight", "2");
  await inspect(user.page, "group-limits");
  await cluster.shell((await user.command()).replace("--in-flight-max 2", "--in-flight-max 5"));
  await user.click("Save limits");
  await user.sees(changed);
  await user.submit("Cancel");
  await row(/5 in flight/);
  await user.click("Limit group <i>large");
  assert.equal(await user.field("Max in flight").inputValue(), "5");
  await user.type("Max in flight", "1");
  await user.type("Deliveries per second", "0.5");
  await user.submit("Save limits");
  assert.deepEqual((await queue.receive({ max: 10 })).map(({ group }) => group).sort(), ["<i>large", "small"]);
  await row(/^<i>large 2 1 .*1 in flight, one every 2 s/);
  await inspect(user.page, "groups");

  await user.click("paused or limited");
  await table.getByText("small").waitFor({ state: "detached" });
  await user.click("Unpause ungrouped messages");
  await user.submit("Unpause");
  assert.equal((await queue.receive({ max: 10 })).length, 2);
  await user.type("Group name", "idle");
  await row(/^idle 0 0/);

  const viewer = await open(t, "#/queues?name=imports", { key: await cluster.shell("flotilla key token --allow inspect") });
  await viewer.getByRole("table", { name: "Groups" }).waitFor();
  assert.equal(await viewer.getByRole("button", { name: /^(Pause|Unpause|Limit) / }).count(), 0);
});
