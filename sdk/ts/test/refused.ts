import assert from "node:assert/strict";
import { type FailureReason, FlotillaError } from "@flotilla/client";

/** refused asserts that a call fails with the given reason. */
export async function refused(call: Promise<unknown>, reason: FailureReason): Promise<void> {
  await assert.rejects(call, (error) => {
    assert.ok(error instanceof FlotillaError, String(error));
    assert.equal(error.reason, reason, error.message);
    return true;
  });
}

/** all collects the values of an iterator. */
export async function all<T>(found: AsyncIterable<T>): Promise<T[]> {
  const list: T[] = [];
  for await (const one of found) {
    list.push(one);
  }
  return list;
}
