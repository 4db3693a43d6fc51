import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { it } from "node:test";
import { flags } from "./server.js";

it("leaves no node behind when a program ends by an error", { timeout: 60_000 }, async () => {
  const program = `
    import { DevNode } from "@flotilla/client/testing";
    const node = await DevNode.start({ flags: ${JSON.stringify(flags)} });
    process.stdout.write(node.url);
    throw new Error("of the program");`;
  const url = await new Promise<string>((resolve) => {
    execFile(process.execPath, ["--input-type=module", "--eval", program], (_error, printed) => resolve(printed));
  });
  assert.match(url, /^http:/);
  for (let serves = true; serves; ) {
    serves = await fetch(url).then(
      (response) => response.text().then(() => true),
      () => false,
    );
  }
});
