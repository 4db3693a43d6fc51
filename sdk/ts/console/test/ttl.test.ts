import assert from "node:assert/strict";
import { it } from "node:test";
import { cluster, inspect, open, setUp } from "./rig.js";
import { User } from "./user.js";

setUp({ flags: ["--data-shards", "1"] });

const hourMs = 3_600_000;

/** Returns a key's value and its remaining TTL, rounded to hours. */
async function stored(key: string): Promise<[string | undefined, number | undefined]> {
  const entry = await cluster.client.kv.getWithTtl(key);
  return [entry?.text(), entry?.remainingMs && Math.round(entry.remainingMs / hourMs)];
}

for (const how of ["button", "command"]) {
  it(`sets, keeps, changes and removes a TTL by ${how}, without the lease permission`, async (t) => {
    const { secret } = await cluster.client.tenant.createApiKey({ permissions: [{ actions: ["read", "write"] }] });
    const user = new User(await open(t, `#/keys?key=${how}`, { key: secret }), "keyboard");
    const apply = (verb: string) => (how === "button" ? user.submit(verb) : user.runCommand());
    await user.click("New key");
    await user.type("Key", how);
    await user.type("Value", "old");
    await user.type("TTL", "2h 20m");
    await apply("Create key");
    await user.sees(/^in 2 h/);

    await user.click("Edit");
    await user.type("Value", "new");
    await user.click("Review and save");
    await user.sees("The key keeps its TTL or lease.");
    await user.submit("Save");
    assert.deepEqual(await stored(how), ["new", 2]);
    await user.page.locator("ins", { hasText: "new" }).waitFor();

    await user.click("Change TTL…");
    await user.type("TTL", "80m");
    await apply("Set TTL");
    await user.sees(/^in 1 h/);
    await user.page
      .getByRole("option", { name: /^version 3,/ })
      .first()
      .waitFor({ state: "attached" });

    await user.click("Change TTL…");
    await user.check("Never expire");
    await apply("Remove TTL");
    assert.deepEqual(await stored(how), ["new", undefined]);

    await user.click("Set TTL…");
    await user.type("TTL", "7d");
    await apply("Set TTL");
    assert.deepEqual(await stored(how), ["new", 168]);
  });
}

it("extends a key's TTL, but rejects the change if the TTL is invalid or the key has changed", async (t) => {
  const { kv } = cluster.client;
  await kv.put("session", "eve", { ttlMs: 1.5 * hourMs });
  const user = new User(await open(t, "#/keys?key=session"));
  await user.sees(/^in 1 h/);
  await kv.extendTtl("session", { ttlMs: 5.5 * hourMs });
  await user.sees(/^in 5 h/);
  await inspect(user.page, "key-with-ttl");

  await user.click("Change TTL…");
  assert.match(await user.field("TTL").inputValue(), /^5h (30m|\d+m( \d+s)?)$/, "the form starts at the time that is left");
  for (const text of ["", "0s", "30", "-1h", "1.5h", "500ms"]) {
    await user.type("TTL", text);
    await user.sees("Enter the TTL as");
    await user.type("TTL", "1h");
    await user.dialog.getByText("3600s").waitFor();
  }
  await inspect(user.page, "change-ttl");
  await kv.put("session", "bob");
  await user.click("Set TTL");
  await user.sees("This has changed since you opened the dialog");
  assert.deepEqual(await stored("session"), ["bob", undefined]);
});
