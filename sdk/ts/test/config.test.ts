import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { type ConfigStore, createClient, json, type Schema } from "@flotilla/client";
import { createMemoryClient } from "@flotilla/client/testing";
import { client, node } from "./node.js";
import { all, refused } from "./refused.js";
import { Relay } from "./relay.js";
import { eventually, patienceMs } from "./timing.js";

/** max imitates a schema library's validator for a numeric field named max. */
const max: Schema<number> = {
  "~standard": {
    version: 1,
    validate: (value) =>
      typeof value === "object" && value !== null && "max" in value && typeof value.max === "number"
        ? { value: value.max }
        : { issues: [{ message: "expected a number", path: ["max"] }] },
  },
};

describe("a document's history", () => {
  it("lists all versions and their diffs", async () => {
    const first = await client.configs.publish("h/limits", "max: 1\n", { contentType: "yaml", comment: "begin" });
    const second = await client.configs.publish("h/limits", "max: 2\n", { contentType: "yaml", schema: '{"type":"object"}' });
    const third = await client.configs.rollback("h/limits", { comment: "too many" });
    const versions = await all(client.configs.history("h/limits"));
    assert.deepEqual(
      versions.map(({ version, comment, rollbackTo }) => [version, comment, rollbackTo]),
      [
        [third, "too many", first],
        [second, "", undefined],
        [first, "begin", undefined],
      ],
    );
    assert.deepEqual((await client.configs.get("h/limits", { version: second }))?.json(), { max: 2 });
    assert.equal(await client.configs.get("h/limits", { version: 9n }), undefined);
    assert.match(await client.configs.diff("h/limits", { from: first, to: second }), /^-max: 1\n\+max: 2$/m);
    assert.equal(await client.configs.diff("h/limits", { from: first, to: third }), "");
    await refused(client.configs.diff("h/limits", { to: 9n }), "CONFIG_NOT_FOUND");
    const info = await client.configs.info("h/limits");
    assert.deepEqual([info?.newest, info?.current, info?.former, info?.schema], [third, third, second, '{"type":"object"}']);
    await refused(client.configs.publish("h/limits", "[]"), "INVALID_FIELD");
    assert.equal(await client.configs.info("h/none"), undefined);
    assert.deepEqual(await all(client.configs.history("h/none")), []);
    await client.configs.publish("h/text", "hello", { contentType: "text/plain" });
    assert.equal((await client.configs.get("h/text"))?.value(), "hello");
    assert.deepEqual(
      (await all(client.configs.list({ prefix: "h/" }))).map(({ name, newest }) => [name, newest]),
      [
        ["h/limits", 3n],
        ["h/text", 1n],
      ],
    );
  });

  it("reports the server's warnings", async () => {
    const warnings: string[] = [];
    await client.configs.publish("warned", "size: 1e3", { contentType: "yaml", onWarning: (warning) => warnings.push(warning) });
    assert.match(warnings.join(), /1e3/);
  });

  it("deduplicates a publish by request ID, and rejects a publish with a stale fencing token", async () => {
    const lock = await client.locks.acquire("publisher");
    const named = { fence: lock.fence, requestId: "release-7" };
    assert.equal(await client.configs.publish("h/fenced", "1", named), 1n);
    assert.equal(await client.configs.publish("h/fenced", "1", named), 1n);
    await lock.release();
    await refused(client.configs.publish("h/fenced", "2", { fence: lock.fence }), "FENCING_TOKEN_STALE");
    await refused(client.configs.publish("h/fenced", "2", { ifVersion: 0n }), "VERSION_MISMATCH");
  });
});

describe("a rollout", () => {
  it("reaches some clients first, then all clients", async () => {
    const served = async (subject?: string) => (await client.configs.get("flag", subject ? { subject } : {}))?.text();
    await client.configs.publish("flag", "1");
    const version = await client.configs.publish("flag", "2", { rollout: { percent: 0 } });
    assert.equal(await served("eve"), "1");
    await refused(client.configs.publish("flag", "3"), "ROLLOUT_DIFFERS");
    await client.configs.setRollout("flag", { percent: 99.9 });
    assert.equal(await served("eve"), "2");
    assert.equal(await served(), "1", "a client without a subject is not part of a percentage rollout");
    assert.deepEqual((await client.configs.info("flag"))?.rollout, { version, percent: 99.9, labels: {} });
    await refused(client.configs.setRollout("flag", { percent: 101 }), "INVALID_FIELD");
    await refused(client.configs.setRollout("flag", {}, { version: 1n }), "ROLLOUT_DIFFERS");
    await client.configs.endRollout("flag", "promote");
    assert.equal(await served(), "2");
    await refused(client.configs.endRollout("flag", "promote"), "ROLLOUT_DIFFERS");
    const third = await client.configs.publish("flag", "3", { rollout: { labels: { ring: "first" } } });
    assert.equal((await client.configs.get("flag", { labels: { ring: "first" } }))?.version, third);
    await client.configs.publish("flag", "4", { rollout: { percent: 50 }, replacesRollout: third });
    await client.configs.endRollout("flag", "abort");
    assert.equal(await served("eve"), "2");
    assert.equal((await all(client.configs.history("flag")))[0]?.aborted, true);

    const canary = await client.configs.publish("flag", "5", { rollout: { labels: { ring: "first" } } });
    const fixed = await client.configs.publish("flag", "6", { replacesRollout: canary });
    assert.equal(await served("eve"), "2", "a replacement must keep the rollout's audience");
    await client.configs.publish("flag", "7", { replacesRollout: fixed, promote: true });
    assert.equal(await served("eve"), "7");
  });
});

describe("several documents", () => {
  it("can be watched with a single observer", async () => {
    const observer = client.configs.observeAll(["o/a", "o/b", "o/none"]);
    const next = async () => {
      const { value } = await observer.next();
      return [value?.get("o/a")?.text(), value?.get("o/b")?.text(), value?.has("o/none")];
    };
    assert.deepEqual(await next(), [undefined, undefined, false]);
    const publish = (body: string) => ({
      do: [
        { publish: "o/a", body },
        { publish: "o/b", body },
      ],
    });
    const { results } = await client.transaction(publish("1"));
    assert.deepEqual(
      results.map(({ version }) => version),
      [1n, 1n],
    );
    assert.deepEqual(await next(), ["1", "1", false]);
    await client.transaction(publish("2"));
    assert.deepEqual(await next(), ["2", "2", false]);
    await client.configs.delete("o/a");
    assert.deepEqual(await next(), [undefined, "2", false]);
    await observer.return();
    await refused(client.configs.observeAll([]).next(), "INVALID_FIELD");
  });
});

describe("a watched value", () => {
  it("starts from the saved copy while the server is unreachable", async () => {
    let saved: string | undefined;
    const store: ConfigStore = {
      load: () => saved,
      save: (text) => {
        saved = text;
      },
    };
    await client.configs.publish("w/limits", json({ max: 7 }));
    const first = await client.configs.watch("w/limits", max, { store });
    assert.deepEqual([first.value, first.stale], [7, false]);
    await first.release();

    const away = createClient({ url: "http://127.0.0.1:1", apiKey: node.apiKey });
    const second = await away.configs.watch("w/limits", max, { store, startWaitMs: 10 });
    assert.deepEqual([second.value, second.version, second.stale], [7, first.version, true]);
    await second.release();
    const told: unknown[] = [];
    const controller = new AbortController();
    const onError = (error: unknown) => {
      told.push(error);
      controller.abort(new Error("enough"));
    };
    await assert.rejects(away.configs.watch("w/other", max, { store, onError, signal: controller.signal }), /enough/);
    assert.match(String(told[0]), /belongs to another document, "w\/limits"/);
    away.close();

    const third = await client.configs.watch("w/limits", max, { store, startWaitMs: 60_000 });
    assert.equal(third.stale, false, "the saved copy is not stale once the server has confirmed it");
    await third.release();
  });

  it("uses its fallback value, and reports why a version is invalid", async () => {
    await refused(client.configs.watch("w/new", max), "CONFIG_NOT_FOUND");
    const watched = await client.configs.watch("w/new", max, { startWaitMs: patienceMs, fallback: 5 });
    assert.deepEqual([watched.value, watched.version], [5, 0n]);
    const changed = new Promise((resolve) => watched.onChange(resolve));
    await client.configs.publish("w/new", json({ max: 6 }));
    assert.equal(await changed, 6);
    await client.configs.publish("w/new", json({}));
    await eventually(() => watched.error !== undefined);
    assert.match(String(watched.error), /max: expected a number/);
    assert.equal(watched.value, 6);
    await watched.release();
  });

  it("fails for an invalid document name, even if a fallback is given", async () => {
    using memory = createMemoryClient();
    for (const one of [client, memory]) {
      for (const name of ["", "a".repeat(257)]) {
        await refused(one.configs.watch(name, max, { fallback: 1, startWaitMs: 600_000 }), "INVALID_FIELD");
      }
    }
  });

  it("starts with the newest version that passes validation", async () => {
    await client.configs.publish("w/bad", json({ max: 1 }));
    const good = await client.configs.publish("w/bad", json({ max: 2 }));
    await client.configs.publish("w/bad", json({}));
    const bad = await client.configs.publish("w/bad", json({ max: "many" }));
    const errors: unknown[] = [];
    await using watched = await client.configs.watch("w/bad", max, {
      fallback: 5,
      startWaitMs: patienceMs,
      onError: (error) => errors.push(error),
    });
    assert.deepEqual([watched.value, watched.version, watched.stale], [2, good, false]);
    assert.match(String(watched.error), new RegExp(`version ${bad} of "w/bad" does not match the schema`));
    assert.deepEqual(errors, [watched.error]);
    await using alone = await client.configs.watch("w/bad", max);
    assert.equal(alone.value, 2, "the newest valid version must be used without a fallback too");
    const changed = new Promise((resolve) => watched.onChange(resolve));
    await client.configs.publish("w/bad", json({ max: 6 }));
    assert.equal(await changed, 6);
    assert.equal(watched.error, undefined);
  });

  it("starts with the saved copy or the fallback if no version is valid", async () => {
    await client.configs.publish("w/none", json({}));
    await using fallen = await client.configs.watch("w/none", max, { startWaitMs: patienceMs, fallback: 5 });
    assert.equal(fallen.value, 5);
    const store: ConfigStore = { load: () => json({ name: "w/none", version: "9", means: { max: 8 } }), save: () => {} };
    await using saved = await client.configs.watch("w/none", max, { startWaitMs: patienceMs, fallback: 5, store });
    assert.equal(saved.value, 8);
    await assert.rejects(client.configs.watch("w/none", max), /does not match the schema/);
  });

  it("starts with the fallback during an outage, and loads the document afterwards", async () => {
    await client.configs.publish("w/away", json({ max: 7 }));
    const relay = await Relay.start("http://127.0.0.1:1");
    const far = node.client(relay.url);
    const watched = await far.configs.watch("w/away", max, { fallback: 5, startWaitMs: 50 });
    assert.deepEqual([watched.value, watched.version, watched.stale], [5, 0n, true]);
    const changed = new Promise((resolve) => watched.onChange(resolve));
    relay.lead(node.url);
    assert.equal(await changed, 7);
    assert.equal(watched.stale, false);
    await watched.release();
    far.close();
    await relay.stop();
  });

  it("notifies all listeners of a change, even if some throw", async () => {
    await client.configs.publish("told", json({ max: 1 }));
    const errors: unknown[] = [];
    await using watched = await client.configs.watch("told", max, { onError: (error) => errors.push(error) });
    const failure = new Error("of a listener");
    watched.onChange(() => {
      throw failure;
    });
    const changed = new Promise((resolve) => watched.onChange(resolve));
    await client.configs.publish("told", json({ max: 2 }));
    assert.equal(await changed, 2);
    assert.deepEqual(errors, [failure]);
    assert.equal(watched.error, undefined);
  });

  it("reports a startup error or uses the fallback as usual, even if onError throws", { timeout: 30_000 }, async () => {
    const onError = () => {
      throw new Error("of what is told");
    };
    await refused(client.configs.watch("nowhere", max, { onError }), "CONFIG_NOT_FOUND");
    const later = async () => onError();
    const store: ConfigStore = { load: () => "{", save: () => {} };
    for (const one of [onError, later]) {
      await refused(client.configs.watch("nowhere", max, { onError: one, store }), "CONFIG_NOT_FOUND");
    }
    await client.configs.publish("wrong", json({ max: "many" }));
    await using watched = await client.configs.watch("wrong", max, { fallback: 5, startWaitMs: Number.POSITIVE_INFINITY, onError });
    assert.equal(watched.value, 5);
    assert.notEqual(watched.error, undefined);
  });
});

describe("a document's status", () => {
  it("counts the watchers that use a version, and those that rejected it", async () => {
    const good = await client.configs.publish("status/limits", '{"max": 1}');
    await using _watched = await client.configs.watch("status/limits", max, { subject: "host-1" });
    await eventually(async () => (await client.configs.status("status/limits")).confirmed === 1);
    const bad = await client.configs.publish("status/limits", "{}");
    await eventually(async () => (await client.configs.status("status/limits")).rejected === 1);
    const { version, versions, rejections } = await client.configs.status("status/limits");
    assert.deepEqual([version, [...versions], rejections[0]?.subjects], [bad, [[good, 1]], ["host-1"]]);
    assert.match(rejections[0]?.error ?? "", /expected a number/);
  });
});
