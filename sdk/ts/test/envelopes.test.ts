import assert from "node:assert/strict";
import { it } from "node:test";
import { Envelopes, enveloped } from "../dist/transport/envelopes.js";

it("splits a stream into its messages, wherever its chunks end", () => {
  const messages = [0, 1, 300, 0].map((length) => Uint8Array.from({ length }, (_, i) => i + 1));
  const bytes = Buffer.concat([...messages.map(enveloped), Buffer.of(2, 0, 0, 0, 1, 7)]);
  for (let size = 1; size <= bytes.length; size++) {
    const envelopes = new Envelopes();
    const found = [];
    for (let at = 0; at < bytes.length; at += size) {
      found.push(...envelopes.add(bytes.subarray(at, at + size)));
    }
    assert.deepEqual(found, [...messages.map((data) => ({ flags: 0, data })), { flags: 2, data: Uint8Array.of(7) }]);
  }
});
