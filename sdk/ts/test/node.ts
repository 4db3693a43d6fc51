// Gives a test file its own tenant on the node that run.ts has started. A file that runs alone starts a node itself.
// Do not delete namespaces on that node: it raises the first revision of all later namespaces, which other tests expect to be 1.
import { after, before } from "node:test";
import { type Client, createClient } from "@flotilla/client";
import { type Account, createTenant, type Server, sharedDirVariable, startServer } from "./server.js";
import { patienceMs } from "./timing.js";

export interface Tenant extends Account {
  /** Creates a client of the tenant, optionally through a proxy. */
  client(url?: string): Client;
}

/** The file's tenant and a client of it. Both are set before the first test. */
export let node: Tenant;
export let client: Client;

let dataDir: string;
let own: Server | undefined;
/** Keeps the process running while a test waits only for background work of the SDK, such as the loss of a lock. */
let keepAlive: NodeJS.Timeout | undefined;

/** newTenant creates another tenant, for a test that needs an empty tenant or special limits. */
export async function newTenant(limits?: Record<string, number>, plan?: string): Promise<Tenant> {
  const account = await createTenant(dataDir, limits, plan);
  return { ...account, client: (url = account.url) => createClient({ ...account, url, timeoutMs: patienceMs }) };
}

before(async () => {
  dataDir = process.env[sharedDirVariable] ?? "";
  if (dataDir === "") {
    own = await startServer();
    dataDir = own.dataDir;
  }
  node = await newTenant();
  client = node.client();
  keepAlive = setInterval(() => {}, patienceMs);
});

after(async () => {
  clearInterval(keepAlive);
  client?.close(); // unset if the setup failed
  await own?.stop();
});
