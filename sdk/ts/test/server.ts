import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { mkdtemp, readFile, rm } from "node:fs/promises";
import { request } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { json } from "node:stream/consumers";

/** The environment variable in which run.ts passes the data directory of the shared node. */
export const sharedDirVariable = "SDK_TEST_DATA_DIR";

/** Flags for test nodes. Each shard uses CPU time even when it is idle. */
export const flags = ["--data-shards", "1"];

/** Account is the address and API key of a tenant. */
export interface Account {
  readonly url: string;
  readonly apiKey: string;
}

/** Server is a running `flotilla dev` node. */
export interface Server {
  readonly dataDir: string;
  stop(): Promise<void>;
}

/** startServer starts a node in a temporary directory. */
export async function startServer(): Promise<Server> {
  // Imported here, so that files that use the shared node do not load the in-memory server.
  const { DevNode } = await import("@flotilla/client/testing");
  const dataDir = await mkdtemp(join(tmpdir(), "flotilla-"));
  const node = await DevNode.start({ dataDir, flags });
  const stop = async () => {
    await node.stop();
    await rm(dataDir, { recursive: true });
  };
  return { dataDir, stop };
}

/** createTenant creates a tenant on the node that runs in a directory. By default, only the given limits apply to it. */
export async function createTenant(dataDir: string, limits: Record<string, number> = {}, plan = "unlimited"): Promise<Account> {
  const info = JSON.parse(await readFile(join(dataDir, "dev.json"), "utf8"));
  const token = await readFile(info.operator_file, "utf8");
  const call = request(`${info.ops_url}/flotilla.admin.v1.AdminService/CreateTenants`, {
    method: "POST",
    agent: false,
    headers: { authorization: `Bearer ${token.trim()}`, "content-type": "application/json" },
  });
  call.end(JSON.stringify({ tenants: [{ name: `test-${randomUUID()}`, plan, limits }] }));
  const [response] = await once(call, "response");
  const body = (await json(response)) as { results?: { secret?: string }[] };
  const apiKey = body.results?.[0]?.secret;
  assert.ok(apiKey, `cannot create a tenant: ${JSON.stringify(body)}`);
  return { url: info.api_url, apiKey };
}
