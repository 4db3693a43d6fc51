// The TypeScript watchers of tests/chaos/watchers_test.go, which describes the input and the output.
import { createHash } from "node:crypto";
import { createInterface } from "node:readline";
import { type Client, createClient, type Instance } from "@flotilla/client";

interface Watcher {
  readonly name: string;
  readonly kind: "service" | "document" | "value";
  readonly of: string;
  readonly slow: boolean;
  readonly filter: { healthy?: boolean; zone?: string; metadata?: Record<string, string> };
  readonly audience: { subject?: string; labels?: Record<string, string> };
}

interface Plan {
  readonly urls: string[];
  readonly namespace: string;
  readonly clients: { name: string; apiKey: string; serverless: boolean; watchers: Watcher[] }[];
}

let resumed = Promise.resolve();
let resume = () => {};

const denials = ["UNAUTHENTICATED", "PERMISSION_DENIED", "ADDRESS_NOT_ALLOWED"];
const print = (name: string, state: string) => console.log(JSON.stringify({ name, state }));
const digest = (data: string | Uint8Array) => createHash("sha256").update(data).digest("hex");
const describeValue = (value: unknown) =>
  digest(
    Object.entries(value as object)
      .map(([key, text]) => `${key}=${text}\n`)
      .sort()
      .join(""),
  );
const describeList = (list: Instance[]) =>
  list.map((one) => `${one.id} ${one.version} ${one.health} ${one.doubtful} #${one.healthNote}\n`).join("");

async function watch(client: Client, { name, kind, of, slow, filter, audience }: Watcher): Promise<void> {
  if (kind === "service") {
    let [previous, described]: [Instance[], string] = [[], ""];
    for await (const list of client.registry.watch(of, filter)) {
      if (describeList(previous) !== described) {
        print(name, "an earlier list has changed");
      }
      [previous, described] = [list, describeList(list)];
      print(name, described);
      await (slow && resumed);
    }
  } else if (kind === "document") {
    for await (const served of client.configs.observe(of, audience)) {
      print(name, served ? `${served.version} ${digest(served.body)} ${describeValue(served.json())}` : "");
      await (slow && resumed);
    }
  } else {
    const validate = (value: unknown) => ("invalid" in (value as object) ? { issues: [{ message: "invalid in TypeScript" }] } : { value });
    const schema = { "~standard": { version: 1, vendor: "test", validate } } as const;
    const watched = await client.configs.watch(of, schema, { ...audience, fallback: {}, onError: () => {} });
    print(name, describeValue(watched.value));
    watched.onChange((value) => print(name, describeValue(value)));
  }
}

function start({ urls, namespace, clients }: Plan): void {
  for (const { name, apiKey, serverless, watchers } of clients) {
    const client = createClient({ url: urls, apiKey, namespace, serverless, timeoutMs: 60_000 });
    const timer = setInterval(() => {
      const { error } = client.state;
      if (denials.includes(error?.reason ?? "") || error?.message.includes("failed_logins")) {
        clearInterval(timer);
        print(name, "rejected");
      }
    }, 20);
    for (const watcher of watchers) {
      watch(client, watcher).catch((error) => print(watcher.name, `failed: ${error}`));
    }
  }
}

const input = createInterface({ input: process.stdin });
input.on("line", (line) => {
  if (line === "pause") {
    resumed = new Promise((resolve) => {
      resume = resolve;
    });
  } else if (line === "resume") {
    resume();
  } else {
    start(JSON.parse(line));
  }
});
input.on("close", () => process.exit());
