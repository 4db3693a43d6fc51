import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { it } from "node:test";
import { stamp, stampFile } from "./pictures.js";

it("has up-to-date screenshots of the console", async () => {
  assert.equal(await readFile(stampFile, "utf8"), await stamp(), "run make picture-console");
});
