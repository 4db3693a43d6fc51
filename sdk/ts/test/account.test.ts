import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { createClient } from "@flotilla/client";
import { client, newTenant, node } from "./node.js";
import { all, refused } from "./refused.js";
import { patienceMs } from "./timing.js";

const here = "127.0.0.1";
const elsewhere = "203.0.113.0/24";

describe("the audit log", () => {
  it("is read across pages, newest first", async () => {
    using own = (await newTenant()).client();
    // Creating a namespace adds one audit entry, and a page holds 1,000 entries, so this fills more than one page.
    const names = Array.from({ length: 1001 }, (_, i) => `n${i}`);
    for (let i = 0; i < names.length; i += 100) {
      await own.tenant.createNamespaces(names.slice(i, i + 100));
    }
    const subjects = (await all(own.tenant.auditLog({ action: "createnamespaces" }))).map(({ subject }) => subject);
    assert.equal(subjects[0], names.at(-1));
    assert.deepEqual(subjects.sort(), names.sort());
  });

  it("can be filtered by subject, actor and time", async () => {
    const { id } = await client.tenant.createApiKey();
    const { actor } = await client.tenant.whoAmI();
    const [entry, ...others] = await all(client.tenant.auditLog({ subject: id, actor }));
    assert.deepEqual([entry?.action, entry?.address.split(":")[0], others], ["TenantService.CreateAPIKey", here, []]);
    const time = entry?.time?.getTime() ?? 0;
    const [before, after] = [new Date(time - 1000), new Date(time + 1000)];
    assert.deepEqual(await all(client.tenant.auditLog({ subject: id, since: before, until: after })), [entry]);
    assert.deepEqual(await all(client.tenant.auditLog({ subject: id, since: after })), []);
    assert.deepEqual(await all(client.tenant.auditLog({ subject: id, until: before })), []);
  });
});

describe("an allow-list", () => {
  it("rejects an update that is based on a stale version", async () => {
    const empty = await client.tenant.allowList();
    const version = await client.tenant.setAllowList([here, elsewhere], { ifVersion: empty.version });
    await refused(client.tenant.setAllowList([here], { ifVersion: empty.version }), "VERSION_MISMATCH");
    assert.deepEqual(await client.tenant.allowList(), { ranges: [here, elsewhere], version });
    await client.tenant.setAllowList([], { ifVersion: version });
    assert.deepEqual((await client.tenant.allowList()).ranges, []);
  });

  it("cannot exclude the caller's own address unless the force option is set", async () => {
    const { id: keyId, secret } = await client.tenant.createApiKey();
    using own = createClient({ url: node.url, apiKey: secret, timeoutMs: patienceMs });
    await refused(own.tenant.setAllowList([elsewhere], { keyId }), "LOCKOUT");
    assert.deepEqual((await client.tenant.allowList({ keyId })).ranges, []);
    await own.tenant.setAllowList([elsewhere], { keyId, force: true });
    assert.deepEqual((await client.tenant.allowList({ keyId })).ranges, [elsewhere]);
  });

  it("can be set on a new API key, which is then rejected from other addresses", async () => {
    const { id, secret } = await client.tenant.createApiKey({ allowList: [elsewhere] });
    assert.deepEqual((await client.tenant.apiKeys()).find((key) => key.id === id)?.allowList, [elsewhere]);
    using own = createClient({ url: node.url, apiKey: secret, timeoutMs: patienceMs });
    await refused(own.kv.get("a"), "ADDRESS_NOT_ALLOWED");
  });
});

describe("deletion protection", () => {
  it("protects a namespace", async () => {
    const listed = async () => (await all(client.tenant.namespaceInfos()))[0]?.deletionProtection;
    await client.tenant.setNamespaceProtection("default", true);
    assert.equal(await listed(), true);
    await refused(client.tenant.deleteNamespaces(["default"]), "DELETION_PROTECTED");
    await client.tenant.setNamespaceProtection("default", false);
    assert.equal(await listed(), undefined);
  });

  it("is turned on and off for the tenant", async () => {
    for (const on of [true, false]) {
      await client.tenant.setProtection(on);
      assert.equal(await client.tenant.protection(), on);
    }
  });
});

describe("quota usage", () => {
  it("is reported against each limit", async () => {
    using own = (await newTenant({ messagesMax: 5, namespacesMax: 3 })).client();
    for (let i = 0; i < 4; i++) {
      await own.queue("mails").send("hello");
    }
    const { quotas, incomplete } = await own.tenant.quotaUsage();
    assert.equal(incomplete, false);
    for (const expected of [
      { limit: "messages_max", used: 4, max: 5, warning: true, namespace: "default", queue: "mails" },
      { limit: "namespaces_max", used: 1, max: 3, warning: false },
    ]) {
      const found = quotas.find(({ limit }) => limit === expected.limit);
      assert.deepEqual(found, expected);
    }
  });

  it("is incomplete for an API key that cannot see the namespaces", async () => {
    const { secret } = await client.tenant.createApiKey({ permissions: [{ actions: ["admin"] }] });
    using own = createClient({ url: node.url, apiKey: secret, timeoutMs: patienceMs });
    assert.equal((await own.tenant.quotaUsage()).incomplete, true);
  });
});
