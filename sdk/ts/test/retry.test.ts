import assert from "node:assert/strict";
import { it } from "node:test";
import { FlotillaError } from "../dist/errors.js";
import { Health } from "../dist/health.js";
import { Retries } from "../dist/retry.js";

it("retries an attempt that exceeded the server's deadline while the caller has time left", async () => {
  const retries = new Retries(new Health(new AbortController().signal, undefined));
  let attempts = 0;
  const make = async () => {
    if (++attempts === 1) {
      throw new FlotillaError("nothing was applied", { reason: "DEADLINE_EXCEEDED" });
    }
    return attempts;
  };
  assert.equal(await retries.run({ changes: true, make, check: () => {} }, 60_000, new AbortController().signal), 2);
});
