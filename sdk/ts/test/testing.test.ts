import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { it } from "node:test";
import { flags } from "./server.js";

it("stops the node when the process exits with an error", { timeout: 60_000 }, () => outlive('throw new Error("of the program")'));

it("stops the node when the process is killed", { timeout: 60_000 }, () => outlive('process.kill(process.pid, "SIGKILL")'));

/** Runs a program that starts a node and then runs `end`, and waits until the node is gone. */
async function outlive(end: string): Promise<void> {
  const program = `
    import { DevNode } from "@flotilla/client/testing";
    const node = await DevNode.start({ flags: ${JSON.stringify(flags)} });
    process.stdout.write(node.url);
    ${end};`;
  const url = await new Promise<string>((resolve) => {
    execFile(process.execPath, ["--input-type=module", "--eval", program], (_error, printed) => resolve(printed));
  });
  assert.match(url, /^http:/);
  for (let serves = true; serves;) {
    serves = await fetch(url).then(
      (response) => response.text().then(() => true),
      () => false,
    );
  }
}
