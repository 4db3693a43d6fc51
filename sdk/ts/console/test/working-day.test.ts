import assert from "node:assert/strict";
import { hostname } from "node:os";
import { it, type TestContext } from "node:test";
import { type Client, createClient } from "@flotilla/client";
import { cluster, inspect, open, reach, setUp } from "./rig.js";
import { User } from "./user.js";

setUp({ flags: ["--data-shards", "1"] });

interface Day {
  readonly t: TestContext;
  readonly user: User;
  /** A client with the user's own API key. */
  readonly client: Client;
  /** Checks the accessibility and layout of the current view. */
  readonly look: (name: string) => Promise<void>;
}

for (const input of ["mouse", "keyboard"] as const) {
  it(`completes everyday tasks with the ${input}`, async (t) => {
    const [key = ""] =
      (
        await cluster.shell(
          `flotilla tenant create ${input} --without-key && flotilla key create --tenant ${input} --description "team lead"`,
        )
      ).match(/flk_\S+/) ?? [];
    const user = new User(await open(t, "#/keys", { key: null }), input);
    await user.type("API key", key);
    await user.page.keyboard.press("Enter");
    const look = async (name: string) => (input === "mouse" ? inspect(user.page, `day-${name}`) : undefined);
    const day = { t, user, client: connect(t, key), look };
    for (const task of [changeFlag, manageNamespaces, manageApiKeys, endRollouts, manageQueue, findLockHolder, reviewAccount]) {
      await task(day);
    }
  });
}

function connect(t: TestContext, apiKey: string): Client {
  const client = createClient({ url: cluster.apiUrl, apiKey, timeoutMs: 60_000 });
  t.after(() => client.close());
  return client;
}

async function changeFlag({ user, client, look }: Day) {
  const stored = async () => (await client.kv.get("flags/checkout"))?.text();
  await user.click("New key");
  await user.type("Key", "flags/checkout");
  await user.type("Value", "off");
  await look("new-key");
  await user.submit("Create key");
  assert.equal(await stored(), "off");
  await user.click("Edit");
  await user.type("Value", "on");
  await user.click("Review and save");
  await user.submit("Save");
  assert.equal(await stored(), "on");
  await user.sees("1 line added, 1 removed");
  await user.click("Delete…");
  await user.confirm("Delete key", "flags/checkout");
  assert.equal(await stored(), undefined);
}

async function manageNamespaces({ user, client, look }: Day) {
  await user.follow("Namespaces");
  await user.click("New namespace");
  await user.type("Name", "Staging");
  await user.sees("lowercase letters");
  await user.type("Name", "staging");
  await user.check("Deletion protection");
  await look("new-namespace");
  await user.submit("Create namespace");
  await client.namespace("staging").kv.put("a", "b");
  assert.ok(await user.button("Delete staging").isDisabled());
  await look("namespaces");
  await user.click("Unprotect staging");
  await user.submit("Unprotect");
  await user.button("Protect staging").waitFor();
  await user.click("Delete staging");
  await user.confirm("Delete namespace", "staging");
  await assert.rejects(client.namespace("staging").kv.get("a"), { reason: "NAMESPACE_NOT_FOUND" });
}

async function manageApiKeys({ t, user, look }: Day) {
  const saveSecret = async () => {
    const secret = await user.dialog.getByText(/^flk_/).innerText();
    await user.submit("I have saved it");
    assert.ok(!(await user.page.content()).includes(secret));
    return connect(t, secret);
  };
  await user.follow("API keys");
  await user.click("New API key");
  await user.type("Description", "support team");
  await user.choose("Expires", "In 30 days");
  await user.click("Add permission");
  await user.choose("Access", "Custom");
  await user.sees("Choose at least one action");
  await user.check("write");
  await user.type("Limit to prefix", "flags/");
  await look("new-api-key");
  await user.submit("Create API key");
  await look("secret");
  const colleague = await saveSecret();
  await colleague.kv.put("flags/banner", "on");
  await assert.rejects(colleague.kv.put("prices", "0"), { reason: "PERMISSION_DENIED" });

  await user.click("Rotate support team");
  await look("rotate");
  await user.confirm("Rotate API key", "support team");
  const rotated = await saveSecret();
  const old = user.page.getByRole("row").filter({ hasText: "rotated" });
  await old.getByText("by team lead").waitFor();
  await look("api-keys");
  await user.use(old.getByRole("button", { name: "Revoke" }));
  await user.confirm("Revoke API key", "support team");
  await old.waitFor({ state: "detached" });
  await assert.rejects(colleague.tenant.whoAmI(), { reason: "UNAUTHENTICATED" });
  assert.equal((await rotated.kv.get("flags/banner"))?.text(), "on");
}

async function endRollouts({ user, client, look }: Day) {
  await client.configs.publish("limits", '{"cart": 10}');
  await client.configs.publish("limits", '{"cart": 20}', { rollout: { percent: 10 } });
  await user.follow("Configuration", "limits");
  await user.click("Promote…");
  await user.dialog.getByText("1 line added").waitFor();
  await look("promote");
  await user.submit("Promote to all clients");
  await user.page.getByText("version 2 is served", { exact: true }).waitFor();
  await client.configs.publish("limits", '{"cart": 0}', { rollout: { percent: 10 } });
  await user.click("Abort…");
  await user.confirm("Abort rollout", "limits");
  await user.page.getByRole("link", { name: /Version 3.*aborted/ }).waitFor();
}

async function manageQueue({ user, client, look }: Day) {
  const queue = client.queue("mails");
  await user.follow("Queues");
  await user.click("Send message");
  await user.type("Queue", "mails");
  await user.type("Body", "reminder");
  await user.type("Delay in seconds", "3600");
  await look("send");
  await user.submit("Send");
  const sent = await queue.sendAll(["welcome", "invoice", "receipt"]);
  for (const message of await queue.receive({ max: 3 })) {
    await message.nack({ deadLetter: true, reason: "the command ended with exit status 1:\nconnecting\nmailbox is full" });
  }
  await user.follow("mails");
  await user.page
    .getByRole("table", { name: "Delayed messages" })
    .getByRole("row", { name: /reminder.*in (1 h|5\d min)/ })
    .waitFor();
  await user.sees(/^mailbox is full$/);
  await user.check("Select all on this page");
  await user.check(`Select message ${sent[1]?.id}`);
  await look("queue");
  await user.click("Redrive selected (2)…");
  await user.submit("Redrive");
  assert.deepEqual(
    (await queue.peek()).map((message) => message.text()),
    ["welcome", "receipt"],
  );
  await user.click("Purge…");
  await look("purge");
  await user.confirm("Purge queue", "mails");
  await user.sees("3 messages were deleted.");
  await user.click("Delete…");
  await user.confirm("Delete queue", "mails");
  await user.page.getByRole("table", { name: "Queues" }).waitFor();
  assert.deepEqual(await user.page.getByRole("table").getByRole("link").allInnerTexts(), ["mails/dead"]);
}

async function findLockHolder({ user, client, look }: Day) {
  const lock = await client.locks.acquire("reports", { ttlMs: 600_000 });
  await user.follow("Locks", "reports");
  for (const text of [hostname(), `working-day.test.js (PID ${process.pid})`, "team lead"]) {
    await user.page.getByRole("definition").filter({ hasText: text }).first().waitFor();
  }
  await look("lock");
  await lock.release();
}

async function reviewAccount({ user }: Day) {
  await user.follow("Usage");
  await user.page
    .getByRole("listitem")
    .filter({ hasText: /^Namespaces.*1 of / })
    .waitFor();
  await user.follow("Audit log");
  for (const change of [/delete.*staging/i, /revoke/i]) {
    await user.page.getByRole("row").filter({ hasText: change }).filter({ hasText: "team lead" }).first().waitFor();
  }
}

it("reaches every page from the menu on a phone", async (t) => {
  const user = new User(await open(t, "#/keys"), "keyboard");
  const links = user.page.getByRole("navigation").getByRole("link");
  const titles = await links.allInnerTexts();
  await user.page.setViewportSize({ width: 390, height: 800 });
  assert.equal(await links.count(), 0);
  await user.click("Menu");
  await reach(user.page, links.last());
  assert.deepEqual(await links.allInnerTexts(), titles);
  await user.follow("API keys");
  await user.button("New API key").waitFor();
  assert.equal(await links.count(), 0);
  await user.click("Menu");
  await inspect(user.page, "menu");
});
