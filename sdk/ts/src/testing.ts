/**
 * Test helpers: an in-memory client and temporary local nodes.
 *
 * @module @flotilla/client/testing
 */

export { createMemoryClient, type MemoryClient } from "./memory.js";

import { type ChildProcess, spawn } from "node:child_process";
import { mkdtemp, readFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type Client, createClient } from "./client.js";

export interface DevNodeOptions {
  /** The path of the `flotilla` binary. Default: `$FLOTILLA_PROGRAM`, or `flotilla` on the `PATH`. */
  readonly program?: string;
  /** Additional flags for `flotilla dev`, such as `["--allow-origins", "*"]`. */
  readonly flags?: readonly string[];
  /** A data directory, which is kept when the node stops. Default: a temporary directory. */
  readonly dataDir?: string;
  /** Gives the tenant the limits of a plan. Default: `"unlimited"`, or the plan in an existing `dataDir`. */
  readonly plan?: "free" | "standard" | "unlimited";
}

/** The startup timeout of a node. */
const startMs = 60_000;

/** The running nodes. They are killed on exit, because a failed test may not stop them. */
const running = new Set<ChildProcess>();

function killAll(): void {
  for (const child of running) {
    child.kill("SIGKILL");
  }
}

/** A real node for tests. It runs `flotilla dev` on free ports, with a ready-to-use tenant. */
export class DevNode {
  /** The API's URL, for `createClient`. */
  readonly url: string;
  readonly apiKey: string;
  /** The URL of the etcd port. */
  readonly etcdUrl: string;
  readonly #process: ChildProcess;
  readonly #remove: string | undefined;

  private constructor(process: ChildProcess, info: { api_url: string; api_key: string; etcd_url: string }, remove: string | undefined) {
    this.#process = process;
    this.url = info.api_url;
    this.apiKey = info.api_key;
    this.etcdUrl = info.etcd_url;
    this.#remove = remove;
  }

  /** Starts a node and waits until it is ready. */
  static async start(options: DevNodeOptions = {}): Promise<DevNode> {
    const program = options.program ?? process.env["FLOTILLA_PROGRAM"] ?? "flotilla";
    const dir = options.dataDir ?? (await mkdtemp(join(tmpdir(), "flotilla-")));
    const free = ["--listen-api", "127.0.0.1:0", "--listen-ops", "127.0.0.1:0", "--listen-etcd", "127.0.0.1:0"];
    // The node's standard input closes even if this process is killed.
    const env = { ...process.env, FLOTILLA_STOP_ON_EOF: "true" };
    const plan = options.plan ? ["--plan", options.plan] : [];
    const child = spawn(program, ["dev", "--data-dir", dir, ...free, ...plan, ...(options.flags ?? [])], { env });
    process.off("exit", killAll).once("exit", killAll);
    running.add(child);
    child.once("exit", () => running.delete(child));
    try {
      await ready(child, program);
      const info = JSON.parse(await readFile(join(dir, "dev.json"), "utf8"));
      return new DevNode(child, info, options.dataDir === undefined ? dir : undefined);
    } catch (error) {
      await end(child, "SIGKILL");
      throw error;
    }
  }

  /** Creates a client for the node's tenant. */
  client(): Client {
    return createClient({ url: this.url, apiKey: this.apiKey });
  }

  /** Stops the node, and deletes its data unless `dataDir` was set. */
  async stop(): Promise<void> {
    await end(this.#process, "SIGTERM");
    if (this.#remove !== undefined) {
      await rm(this.#remove, { recursive: true, force: true });
    }
  }

  /** Kills the node, to simulate a crash. */
  async kill(): Promise<void> {
    await end(this.#process, "SIGKILL");
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop();
  }
}

function ready(child: ChildProcess, program: string): Promise<void> {
  return new Promise((resolve, reject) => {
    let printed = "";
    const fail = (why: string) => reject(new Error(`${program} dev ${why}${printed && `:\n${printed}`}`));
    const late = setTimeout(() => fail("did not become ready in time"), startMs);
    const onOutput = (chunk: Buffer) => {
      printed = (printed + chunk.toString()).slice(-10_000);
      if (printed.includes("flotilla is ready")) {
        clearTimeout(late);
        resolve();
      }
    };
    child.stdout?.on("data", onOutput);
    child.stderr?.on("data", onOutput);
    child.once("error", (error) => {
      clearTimeout(late);
      fail(`failed to start (${error.message}): install flotilla, or set the program option or FLOTILLA_PROGRAM`);
    });
    child.once("exit", (code) => {
      clearTimeout(late);
      fail(`exited with code ${code}`);
    });
  });
}

async function end(child: ChildProcess, signal: NodeJS.Signals): Promise<void> {
  if (child.pid === undefined || child.exitCode !== null || child.signalCode !== null) {
    return;
  }
  const ended = new Promise((resolve) => child.once("exit", resolve));
  child.kill(signal);
  await ended;
}
