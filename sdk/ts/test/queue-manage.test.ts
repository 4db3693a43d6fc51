import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { createMemoryClient } from "@flotilla/client/testing";
import { client } from "./node.js";
import { all, refused } from "./refused.js";

const text = (message: { text(): string } | undefined) => message?.text();

describe("many messages", () => {
  it("are sent in one batch, and a rejected message does not affect the rest", async () => {
    const queue = client.queue("many");
    const outcomes = await queue.sendAll(["plain", { body: "urgent", priority: 9, group: "eu" }, { body: "wrong", priority: 10 }]);
    assert.deepEqual(
      outcomes.map(({ error }) => error?.reason),
      [undefined, undefined, "INVALID_FIELD"],
    );
    assert.ok((outcomes[1]?.id ?? 0n) > (outcomes[0]?.id ?? 0n));
    const found = await queue.peek();
    assert.deepEqual(found.map(text).toSorted(), ["plain", "urgent"]);
    assert.ok((found[0]?.sentAt?.getTime() ?? 0) > Date.now() - 60_000);
    assert.equal((await queue.get()).ready, 2n, "peeking must not receive the messages");
    assert.equal((await queue.peek({ max: 1 })).length, 1);
    await refused(queue.peek({ max: 101 }), "TOO_LARGE");
    await refused(queue.sendAll(Array.from({ length: 1001 }, String)), "TOO_LARGE");
    await refused(queue.sendAll([]), "INVALID_FIELD");
  });

  it("are listed by due time while they are delayed", async () => {
    const queue = client.queue("later");
    await queue.sendAll(["now", { body: "second", delayMs: 7_200_000 }, { body: "first", delayMs: 3_600_000 }]);
    const found = await queue.peekDelayed();
    assert.deepEqual(
      found.map(({ message, dueAt }) => [message.text(), Number(dueAt) - Number(message.sentAt)]),
      [
        ["first", 3_600_000],
        ["second", 7_200_000],
      ],
    );
  });

  it("are all rejected if their fencing token is stale", async () => {
    const lock = await client.locks.acquire("sender");
    const queue = client.queue("fenced");
    await queue.sendAll(["in time"], { fence: lock.fence });
    await lock.release();
    await refused(queue.sendAll(["late"], { fence: lock.fence }), "FENCING_TOKEN_STALE");
    assert.equal((await queue.get()).ready, 1n);
  });
});

describe("a receipt", () => {
  it("lets another caller extend, nack or acknowledge a message", async () => {
    const queue = client.queue("receipts");
    await queue.send("job");
    const [message] = await queue.receive();
    assert.ok(message);
    const stored = client.queue("receipts").received(message.receipt);
    await stored.extend(60_000);
    await stored.extend();
    await stored.nack();
    const [again] = await queue.receive();
    assert.ok(again);
    await refused(stored.ack(), "RECEIPT_STALE");
    await queue.received(again.receipt).ack();
    await refused(again.ack(), "RECEIPT_STALE");
  });

  it("is rejected if it is malformed or belongs to another queue", async () => {
    await client.queue("mine").send("job");
    const [message] = await client.queue("mine").receive();
    assert.ok(message);
    await refused(client.queue("other").received(message.receipt).ack(), "RECEIPT_STALE");
    await refused(client.queue("mine").received("no receipt").ack(), "INVALID_FIELD");
    await message.ack();
  });

  it("can cancel a message that was sent with the afterLease option", async () => {
    const queue = client.queue("wills");
    const lease = await client.leases.hold(60_000);
    const kept = await queue.send("taken back", { afterLease: lease.id });
    await queue.send("left behind", { afterLease: lease.id });
    assert.deepEqual(await queue.receive(), []);
    assert.ok(kept.receipt);
    await queue.received(kept.receipt).ack();
    await lease.release();
    assert.deepEqual((await queue.receive({ max: 10, waitMs: 60_000 })).map(text), ["left behind"]);
    await refused(queue.send("late", { afterLease: lease.id }), "LEASE_NOT_FOUND");
  });
});

describe("receive", () => {
  it("waits for the first message", async () => {
    const queue = client.queue("awaited");
    assert.deepEqual(await queue.receive({ waitMs: 10 }), []);
    const waiting = queue.receive({ waitMs: 60_000, max: 10 });
    await queue.send("at last");
    assert.deepEqual((await waiting).map(text), ["at last"]);
  });

  it("is cancelled by its abort signal", async () => {
    const controller = new AbortController();
    const waiting = client.queue("never").receive({ waitMs: 60_000, signal: controller.signal });
    controller.abort(new Error("enough"));
    await assert.rejects(waiting, /enough/);
  });

  it("with a lease redelivers the received messages when that lease ends", async () => {
    const queue = client.queue("leased");
    const lease = await client.leases.hold(60_000);
    await queue.send("job");
    assert.equal((await queue.receive({ lease: lease.id, visibilityMs: 3_600_000 })).length, 1);
    assert.deepEqual(await queue.receive(), []);
    await lease.release();
    const [again] = await queue.receive({ waitMs: 60_000 });
    assert.equal(again?.deliveries, 2);
    await queue.send("another");
    await refused(queue.receive({ lease: lease.id }), "LEASE_NOT_FOUND");
    await refused(queue.receive({ max: 101 }), "TOO_LARGE");
  });
});

describe("a queue's dead letters", () => {
  it("can be redriven", async () => {
    const queue = client.queue("orders");
    const settings = { deliveriesMax: 1, deadLetterQueue: "orders-dead", visibilityMs: 500_000, messagesMax: 1000n };
    await queue.set(settings);
    await queue.send("poison");
    await (await queue.receive())[0]?.nack();
    const dead = client.queue("orders-dead");
    const [letter] = await dead.peek();
    assert.equal(letter?.deadFrom, "orders");
    const info = await queue.get();
    assert.deepEqual(info.settings, settings);
    assert.deepEqual([info.dead, info.counts.sent, info.counts.delivered, info.counts.dead], [1n, 1n, 1n, 1n]);
    assert.equal(info.oldestAt, undefined);
    assert.equal(await dead.redrive(), 1);
    assert.equal(await dead.redrive(), 0);
    assert.equal(text((await queue.receive())[0]), "poison");
    await dead.send("by hand");
    assert.equal(await dead.redrive({ to: "repaired" }), 1);
    assert.equal(text((await client.queue("repaired").receive())[0]), "by hand");
  });

  it("block their FIFO message group until the group is resumed", async () => {
    const queue = client.queue("strict");
    await queue.set({ fifo: true, stops: true, deliveriesMax: 1, deadLetterQueue: "strict-dead" });
    await queue.sendAll([
      { body: "first", group: "a" },
      { body: "second", group: "a" },
    ]);
    await (await queue.receive())[0]?.nack();
    assert.deepEqual(await queue.receive(), []);
    assert.equal((await queue.get()).stopped, 1n);
    assert.equal(await queue.resume("b"), false);
    assert.equal(await queue.resume("a"), true);
    const [again] = await queue.receive();
    assert.equal(text(again), "first");
    await again?.nack();
    assert.equal(await queue.resume("a", { skip: true }), true);
    assert.equal(text((await queue.receive())[0]), "second");
    assert.equal(text((await client.queue("strict-dead").receive())[0]), "first");
  });
});

describe("queues", () => {
  it("are listed by name", async () => {
    for (const name of ["list/b", "list/a", "unlisted"]) {
      await client.queue(name).send("job");
    }
    const found = await all(client.queues({ prefix: "list/" }));
    assert.deepEqual(
      found.map(({ name, ready }) => [name, ready]),
      [
        ["list/a", 1n],
        ["list/b", 1n],
      ],
    );
    assert.deepEqual(await all(client.queues({ prefix: "none/" })), []);
  });
});

describe("limits of a queue", () => {
  it("apply across all workers", async () => {
    const queue = client.queue("limited");
    const settings = { inFlightMax: 2, deliveriesPerSecond: 1000, groupInFlightMax: 1, groupDeliveriesPerSecond: 999.5 };
    await queue.set(settings);
    assert.deepEqual((await queue.get()).settings, settings);
    await queue.sendAll(["a", "b", "c"].map((group) => ({ body: group, group })));
    const got = await queue.receive({ max: 10 });
    assert.equal(got.length, 2);
    assert.equal((await queue.get()).atLimit, true);
    const waiting = queue.receive({ waitMs: 60_000 });
    await got[0]?.ack();
    assert.deepEqual((await waiting).map(text), ["c"]);
  });
});

describe("one message", () => {
  it("blocks duplicates with the same unique key", async () => {
    const queue = client.queue("unique");
    const first = await queue.send("first", { uniqueKey: "shop-7", uniqueUntil: "begun" });
    const second = await queue.send("second", { uniqueKey: "shop-7", uniqueUntil: "done" });
    assert.deepEqual([second.id, second.duplicate], [first.id, true]);
    await queue.receive();
    const [third] = await queue.sendAll([{ body: "third", uniqueKey: "shop-7", uniqueUntil: "done" }]);
    assert.equal(third?.duplicate, false);
  });

  it("is inspected, rescheduled and cancelled by ID", async () => {
    const queue = client.queue("numbered");
    const at = new Date(Date.now() + 3_600_000);
    const { id } = await queue.send("reminder", { at });
    const found = await queue.message(id);
    assert.deepEqual([text(found?.message), found?.state, found?.dueAt], ["reminder", "delayed", at]);
    await queue.reschedule(id);
    const [message] = await queue.receive();
    assert.equal((await queue.message(id))?.state, "in flight");
    await refused(queue.cancel(id), "MESSAGE_IN_FLIGHT");
    await message?.nack();
    await queue.reschedule(id, { delayMs: 60_000 });
    await queue.cancel(id);
    assert.equal(await queue.message(id), undefined);
    await refused(queue.cancel(id), "MESSAGE_NOT_FOUND");
    assert.equal((await queue.get()).counts.canceled, 1n);
  });
});

for (const [kind, connect] of Object.entries({ "on a node": () => client, "in memory": () => createMemoryClient() })) {
  describe(`updating a queue ${kind}`, () => {
    it("does not overwrite a concurrent change", async () => {
      const queue = connect().queue("updated");
      const seen: (number | undefined)[] = [];
      await queue.update(async (settings) => {
        if (seen.push(settings.groupInFlightMax) < 3) {
          await queue.set({ groupInFlightMax: seen.length });
        }
        return { ...settings, inFlightMax: 5 };
      });
      assert.deepEqual(seen, [undefined, 1, 2]);
      const { groupInFlightMax, inFlightMax } = (await queue.get()).settings;
      assert.deepEqual([groupInFlightMax, inFlightMax], [2, 5]);
    });

    it("gives up if every attempt conflicts with a concurrent change", async () => {
      const queue = connect().queue("contended");
      let attempts = 0;
      const update = queue.update(async () => {
        await queue.set({ groupInFlightMax: ++attempts });
        return { inFlightMax: 5 };
      });
      await refused(update, "VERSION_MISMATCH");
      assert.equal(attempts, 100);
      assert.equal((await queue.get()).settings.inFlightMax, undefined);
    });
  });
}
