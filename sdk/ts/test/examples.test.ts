import assert from "node:assert/strict";
import { type ChildProcess, spawn } from "node:child_process";
import { join } from "node:path";
import { it } from "node:test";
import { fileURLToPath } from "node:url";
import { DevNode } from "@flotilla/client/testing";
import { chromium } from "playwright-core";
import { browser } from "./chromium.js";

/** example starts an example program, and waits for its output. */
async function example(name: string, env: NodeJS.ProcessEnv, wanted: RegExp): Promise<{ child: ChildProcess; found: string }> {
  const child = spawn(process.execPath, [join(fileURLToPath(import.meta.url), "../../examples", name)], {
    env: { ...process.env, ...env },
  });
  let printed = "";
  const found = await new Promise<string>((resolve, reject) => {
    const hear = (chunk: Buffer) => {
      printed += chunk;
      const match = printed.match(wanted);
      if (match) {
        resolve(match[0]);
      }
    };
    child.stdout.on("data", hear);
    child.stderr.on("data", hear);
    child.once("exit", () => reject(new Error(`${name} ended: ${printed}`)));
  });
  return { child, found };
}

function ended(child: ChildProcess): Promise<number | null> {
  const code = new Promise<number | null>((resolve) => child.once("exit", resolve));
  child.kill("SIGINT");
  return code;
}

it("runs the worker example, which ships each order once", async () => {
  const node = await DevNode.start();
  const { child } = await example("worker.js", { FLOTILLA_API_URL: node.url, FLOTILLA_API_KEY: node.apiKey }, /95 left/);
  assert.equal(await ended(child), 0, "the worker must exit cleanly on SIGINT");
  await node.stop();
});

it("runs the flags example, whose page shows flags as they change", async () => {
  const node = await DevNode.start({ flags: ["--allow-origins", "*"] });
  const client = node.client();
  await client.kv.put("flags/old", "on");
  await client.kv.put("flags/gone", "on");
  await client.kv.delete("flags/gone");
  await client.kv.compact((await client.kv.put("now", "")).revision); // the page must work without the flags' history
  const { child, found } = await example("flags.js", { FLOTILLA_API_URL: node.url, FLOTILLA_API_KEY: node.apiKey, PORT: "0" }, /http:\S+/);
  const chrome = await chromium.launch({ executablePath: browser(), args: ["--no-sandbox"] });
  try {
    const page = await chrome.newPage();
    await page.goto(found);
    await page.getByText("old: on").waitFor();
    await client.kv.put("flags/new", "on");
    await page.getByText("new: on").waitFor();
    await client.kv.delete("flags/old");
    await page.getByText("old: on").waitFor({ state: "detached" });
  } finally {
    await chrome.close();
    await ended(child);
    client.close();
    await node.stop();
  }
});
