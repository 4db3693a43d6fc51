import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { it } from "node:test";
import { stamp, stampFile } from "./pictures.js";

it("has pictures of the console as it is now", async () => {
  assert.equal(await readFile(stampFile, "utf8"), await stamp(), "run make picture-console");
});
