import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { FlotillaError } from "@flotilla/client";
import { createMemoryClient } from "@flotilla/client/testing";
import { client } from "./node.js";

/** invalid asserts that a call is rejected for an invalid field, with the expected advice. */
function invalid(call: Promise<unknown>, field: string, advice: RegExp): Promise<void> {
  return assert.rejects(call, (error) => {
    assert.ok(error instanceof FlotillaError, String(error));
    assert.deepEqual([error.reason, error.metadata["field"]], ["INVALID_FIELD", field], error.message);
    assert.match(error.message, advice);
    return true;
  });
}

describe("a unique key", () => {
  for (const [what, options, field, advice] of [
    ["without a scope", { uniqueKey: "a" }, "uniqueUntil", /"begun".*"done"/],
    ["with an unknown scope", { uniqueKey: "a", uniqueUntil: "started" }, "uniqueUntil", /"begun".*"done"/],
    ["that is missing", { uniqueUntil: "done" }, "uniqueKey", /set a key/],
    ["that is empty", { uniqueKey: "", uniqueUntil: "done" }, "uniqueKey", /set a key/],
  ] as const) {
    it(`${what} is rejected, and nothing is sent`, async () => {
      using memory = createMemoryClient();
      const wrong = options as object; // simulates an untyped caller
      for (const one of [client, memory]) {
        const queue = one.queue(what);
        await invalid(queue.send("a", wrong), field, advice);
        await invalid(queue.sendAll(["good", { body: "a", ...wrong }]), field, advice);
        await invalid(one.transaction({ do: [{ send: what, body: "a", ...wrong }] }), field, advice);
        assert.equal((await queue.get()).ready, 0n);
      }
    });
  }
});

describe("a limit of a queue", () => {
  for (const [name, values, range] of [
    ["inFlightMax", [-1, 1.5, Number.POSITIVE_INFINITY, 2 ** 32], /1 to 1000000, or 0/],
    ["groupInFlightMax", [-1, Number.NaN], /1 to 1000000, or 0/],
    ["deliveriesMax", [-1], /1 to 1000, or 0/],
    ["messagesMax", [-1n], /positive whole number, or 0/],
    ["deliveriesPerSecond", [-1, Number.NaN], /to 100000, or 0/],
    ["groupDeliveriesPerSecond", [-0.5], /to 100000, or 0/],
  ] as const) {
    it(`is rejected with its name and valid range: ${name}`, async () => {
      using memory = createMemoryClient();
      for (const one of [client, memory]) {
        const queue = one.queue(name);
        await queue.set({ inFlightMax: 3 });
        for (const value of values) {
          await invalid(queue.set({ [name]: value }), name, range);
        }
        assert.deepEqual((await queue.get()).settings, { inFlightMax: 3 });
      }
    });
  }
});
