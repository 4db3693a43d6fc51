// Tests of editing in the console: concurrent edits lose nothing, unedited bytes are preserved, the displayed CLI commands work, and
// permissions are respected.
import assert from "node:assert/strict";
import { it, type TestContext } from "node:test";
import { cluster, inspect, open, overOutage, setUp } from "./rig.js";
import { User } from "./user.js";

setUp({ flags: ["--data-shards", "1"] }, async () => void (await cluster.client.tenant.createNamespaces(["other"])));

const visit = async (t: TestContext, address: string, key = cluster.apiKey) => new User(await open(t, address, { key }));
const stored = async (key: string) => (await cluster.client.kv.get(key))?.text();
/** odd is a name that is hard to escape: it starts like a flag, and contains quotes, shell expansions and HTML. */
const odd = `-it's "$(echo x)" <b>é,:*!`;

async function save(user: User): Promise<void> {
  await user.click("Review and save");
  await user.submit("Save");
}

it("shows both versions to the second user who edits a key, and merges them", async (t) => {
  const text = "checkout: off\nbanner: off\nreviews: off\nsearch: off\n";
  await cluster.client.kv.put("flags", text);
  const [first, second] = [await visit(t, "#/keys?key=flags"), await visit(t, "#/keys?key=flags")];
  const [theirs, mine] = [text.replace("checkout: off", "checkout: on"), text.replace("search: off", "search: on")];
  await first.click("Edit");
  await first.type("Value", theirs);
  await second.click("Edit");
  await second.type("Value", mine);
  await second.click("Review and save");
  await save(first);
  await assert.rejects(cluster.shell(await second.command()), /revision/);
  await second.submit("Save");
  await second.sees("Someone else changed this key");
  await second.page.locator("ins", { hasText: "checkout: on" }).waitFor();
  assert.equal(await second.field("Your value").inputValue(), mine);
  assert.ok(await second.button("Review and save").isDisabled());
  assert.equal(await stored("flags"), theirs);
  await inspect(second.page, "key-conflict");
  await second.use(second.page.getByText("Their whole version"));
  assert.equal(await second.page.locator("details pre").textContent(), theirs);

  await second.follow("Locks");
  await second.page.goBack();
  await overOutage(second.page);
  await second.click("Merge their changes");
  await save(second);
  assert.equal(await stored("flags"), "checkout: on\nbanner: off\nreviews: off\nsearch: on\n");
});

it("does not overwrite or delete a version that the user has not seen", async (t) => {
  const { kv } = cluster.client;
  await kv.put("taken", "theirs");
  const user = await visit(t, "#/keys");
  await user.click("New key");
  await user.type("Key", "taken");
  await user.type("Value", "mine");
  await user.submit("Create key");
  await user.sees("This key already exists.");
  assert.equal(await stored("taken"), "theirs");
  await user.click("Keep only my changes");
  await user.click("Review and save");
  await kv.delete("taken");
  await user.submit("Save");
  await user.sees("The key was deleted while you were editing.");
  await user.click("Keep only my changes");
  await save(user);
  assert.equal(await stored("taken"), "mine");

  await user.click("Delete…");
  await kv.put("taken", "newer");
  await user.type("Type taken to continue", "taken");
  await user.click("Delete key");
  await user.sees("This has changed since you opened the dialog");
  await assert.rejects(user.runCommand(), /revision/);
  assert.equal(await stored("taken"), "newer");
});

it("preserves a key's lease and unedited bytes, both with the Save button and with the displayed CLI command", async (t) => {
  const lease = await cluster.client.leases.hold(600_000);
  const user = await visit(t, "#/keys");
  const values: Record<string, (word: string) => Buffer> = {
    crlf: (word) => Buffer.from(`\ufeffé=${word} \r\nb=2\r\n\r\n`),
    mixed: (word) => Buffer.from(`a\r\n${word}\nc\r`),
    binary: (word) => Buffer.from(`\0\xff\\x41'%s${word}\r\n`, "latin1"),
    utf16: (word) => Buffer.from(`\ufeff${word} 😀\r\n`, "utf16le"),
  };
  for (const [name, value] of Object.entries(values)) {
    for (const how of ["button", "command"]) {
      const key = `${name}-${how}`;
      await cluster.client.kv.put(key, value("old"), { lease: lease.id });
      await user.page.goto(`${cluster.apiUrl}/console/#/keys?key=${key}`);
      await user.page.getByRole("heading", { name: key }).waitFor();
      await user.click("Edit");
      await user.type("Value", (await user.field("Value").inputValue()).replace("old", "new"));
      await user.click("Review and save");
      await (how === "button" ? user.submit("Save") : user.runCommand());
      const entry = await cluster.client.kv.get(key);
      assert.deepEqual([Buffer.from(entry?.value ?? []), entry?.lease], [value("new"), lease.id], key);
    }
  }
});

it("displays working CLI commands for creating and deleting keys", async (t) => {
  const { kv } = cluster.client.namespace("other");
  const user = await visit(t, `#/keys?ns=other&key=${encodeURIComponent(odd)}`);
  for (const value of [odd, "-", ""]) {
    await user.click("New key");
    await user.type("Key", odd);
    await user.type("Value", value);
    await user.runCommand();
    assert.equal((await kv.get(odd))?.text(), value);
    await user.page.reload();
    await user.click("Delete…");
    await user.runCommand();
    assert.equal(await kv.get(odd), undefined);
  }
  await user.click("New key");
  await user.type("Key", "a\\x00b");
  assert.match(await user.command(), /^# There is no command/);
});

it("displays CLI commands that target the page's namespace, even if the CLI defaults to another", async (t) => {
  const user = await visit(t, "#/keys");
  const run = async () => {
    await cluster.shell(`export FLOTILLA_NAMESPACE=other; ${await user.command()}`);
    await user.submit("Cancel");
  };
  await user.click("New key");
  await user.type("Key", "here");
  await user.type("Value", "yes");
  await run();
  assert.equal(await stored("here"), "yes");

  const queue = cluster.client.queue("here");
  await user.follow("Queues");
  await user.click("Send message");
  await user.type("Queue", "here");
  await user.type("Body", "hello");
  await run();
  await (await queue.receive())[0]?.nack({ deadLetter: true });
  await user.follow("here");
  await user.click("Redrive all…");
  await run();
  assert.equal((await queue.peek())[0]?.text(), "hello");
});

it("promotes or aborts only the rollout that the user saw", async (t) => {
  const { configs } = cluster.client;
  const rollout = { percent: 10 };
  await configs.publish(odd, "[1]");
  await configs.publish(odd, "[2]", { rollout });
  const user = await visit(t, `#/config?name=${encodeURIComponent(odd)}`);
  await user.click("Promote…");
  await configs.publish(odd, "[3]", { rollout, replacesRollout: 2n });
  await user.click("Promote to all clients");
  await user.sees("This has changed since you opened the dialog");
  await assert.rejects(user.runCommand(), /rolled out/);
  await user.sees("Version 3 is served to 10 %");
  await user.click("Abort…");
  await user.runCommand();
  await configs.publish(odd, "[4]", { rollout });
  await user.sees("Version 4 is served to 10 % of clients. Other clients get version 1.");
  await user.click("Promote…");
  await user.runCommand();
  await user.page.getByText("version 4 is served", { exact: true }).waitFor();
});

it("displays working CLI commands for queue actions", async (t) => {
  const queue = cluster.client.namespace("other").queue(odd);
  const sent = await queue.sendAll(Array.from({ length: 12 }, (_, i) => `m${i}`));
  for (const message of await queue.receive({ max: 12 })) {
    await message.nack({ deadLetter: true });
  }
  const user = await visit(t, `#/queues?ns=other&name=${encodeURIComponent(odd)}`);
  await user.check(`Select message ${sent[1]?.id}`);
  await user.click("Next");
  await user.check(`Select message ${sent[11]?.id}`);
  await user.click("Redrive selected (2)…");
  assert.equal(await cluster.shell(await user.command()), "2 redriven\n");
  await user.submit("Redrive");
  await user.sees("2 had already left the queue.");
  assert.deepEqual(
    (await queue.peek()).map((message) => message.text()),
    ["m1", "m11"],
  );

  await user.click("Send message");
  await user.type("Body", `${odd}\n`);
  await user.type("Group", "g".repeat(200));
  await user.click("Send");
  await user.sees("message_group_bytes_max");
  await user.type("Group", odd);
  await user.type("Delay in seconds", "900");
  await user.choose("Priority", "7");
  await user.runCommand();
  const message = (await queue.peekDelayed())[0]?.message;
  assert.deepEqual([message?.text(), message?.group, message?.priority], [`${odd}\n`, odd, 7]);
  await user.click("Purge…");
  assert.equal(await user.runCommand(), "3 removed\n");
  await user.click("Delete…");
  await user.runCommand();
  assert.equal((await cluster.shell("flotilla queue list -n other -o json")).match(/"name"/g)?.length, 1, "only the dead letters remain");
});

it("displays working CLI commands for managing namespaces and API keys", async (t) => {
  const user = await visit(t, "#/namespaces?ns=other");
  const run = async () => {
    await user.runCommand();
    await user.page.reload();
    await user.page.getByRole("table").waitFor();
  };
  await user.click("New namespace");
  await user.type("Name", "made");
  await user.check("Deletion protection");
  await run();
  for (const verb of ["Unprotect", "Protect", "Unprotect", "Delete"]) {
    await user.click(`${verb} made`);
    await run();
  }
  assert.equal(await user.button("Delete made").count(), 0);
  await user.click("Protect the tenant");
  await run();
  await user.click("Unprotect the tenant");
  await inspect(user.page, "tenant-unprotect");
  await user.submit("Unprotect");
  await user.button("Protect the tenant").waitFor();

  await user.follow("API keys");
  await user.click("New API key");
  await user.choose("Access", "Full access");
  await run();
  await user.page.getByRole("row", { name: /No description.*Full access/ }).waitFor();
  await user.click("New API key");
  await user.type("Description", odd);
  await user.choose("Expires", "In 7 days");
  await user.type("Limit to prefix", odd);
  await user.click("Add permission");
  await user.choose("Access", "Full access");
  await user.type("Limit to namespace", "other");
  await user.sees("The admin action cannot be limited");
  await user.choose("Access", "Read and write");
  await user.type("Allowed IP addresses", "192.0.2.0/24, 2001:db8::1");
  await user.check("Also create an AWS access key for SQS clients");
  await run();
  for (const text of [`Read-only under ${odd}`, "Read and write in other", "only from 192.0.2.0/24, 2001:db8::1", /in (7 d|6 d 23 h)/]) {
    await user.sees(text);
  }
  await user.click(`Allow-list ${odd}`);
  await user.dialog.getByRole("textbox").fill("198.51.100.7");
  await run();
  await user.sees("only from 198.51.100.7");
  await user.click(`Rotate ${odd}`);
  await run();
  await user.use(user.page.getByRole("row").filter({ hasText: "rotated" }).getByRole("button", { name: "Revoke" }));
  await run();
  assert.equal(await user.button(`Revoke ${odd}`).count(), 1);
});

it("shows buttons only for the changes that the API key permits", async (t) => {
  await cluster.shell(`set -e; flotilla kv put a/1 x; flotilla kv put b/1 x; flotilla queue send a/q hello
    echo 1 | flotilla config publish doc - --type json; echo 2 | flotilla config publish doc - --type json --percent 5`);
  await (await cluster.client.queue("a/q").receive())[0]?.nack({ deadLetter: true });
  const views = {
    "keys?key=a/1": "kv get a/1",
    "keys?key=b/1": "kv get b/1",
    "queues?name=a/q": "hello",
    "config?name=doc": "Full document",
  };
  const offered = async (allow: string) => {
    const user = await visit(t, "#/keys", await cluster.shell(`flotilla key create --allow read,inspect,config-read ${allow}`));
    assert.equal(await user.page.getByRole("link", { name: /API keys|Namespaces/ }).count(), 0);
    const found = [];
    for (const [address, text] of Object.entries(views)) {
      await user.page.goto(`${cluster.apiUrl}/console/#/${address}`);
      await user.sees(text);
      assert.equal(await user.page.locator("textarea, [type=checkbox]").count(), 0);
      found.push(
        (await user.page.getByRole("button", { name: /^(New|Edit|Delete|Send|Purge|Redrive|Promote|Abort)/ }).allInnerTexts()).join(),
      );
    }
    return found;
  };
  assert.deepEqual(await offered(""), ["", "", "", ""]);
  assert.deepEqual(await offered("--allow write,queue-send::a/"), ["New key,Delete…,Edit", "New key", "Send message", ""]);
});
