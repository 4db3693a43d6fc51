/** A Reader is the fixture for a documentation page: the setup for its examples, and the checks that follow them. */
export interface Reader {
  /** Setup code that the page's examples depend on. */
  readonly has?: string;
  /** Assertions that run after the page's examples. */
  readonly finds?: string;
  /** The client's namespace. Default: a separate namespace for the page. */
  readonly namespace?: string;
}

/** terminates is a statement that stops a long-running example by sending SIGTERM to its own process. */
const terminates = 'process.kill(process.pid, "SIGTERM")';

/** The fixtures for all pages with TypeScript examples. */
export const readers: Readonly<Record<string, Reader>> = {
  "sdk/ts/README.md": {
    has: `
      import { createServer } from "node:http";
      const server = createServer((_, response) => response.end("done")).listen(0, "127.0.0.1");
      await new Promise((resolve) => server.once("listening", resolve));
      const work = \`http://127.0.0.1:\${(server.address() as { port: number }).port}\`;
      const mails: string[] = [];
      const mail = async (text: string) => { mails.push(text); ${terminates}; };
      await client.queue("mails").send("welcome");
      await client.kv.put("orders/7", "placed");`,
    finds: `
      server.close();
      assert.deepEqual(mails, ["welcome"]);
      assert.deepEqual((await client.locks.get("reports")).holders, []);
      const { ready, inFlight } = await client.queue("mails").get();
      assert.deepEqual([ready, inFlight], [0n, 0n]);`,
  },
  "docs/use/serverless.md": {
    has: `
      import { createServer } from "node:http";
      import { text } from "node:stream/consumers";
      const server = createServer().listen(0, "127.0.0.1");
      await new Promise((resolve) => server.once("listening", resolve));
      const functionUrl = "http://127.0.0.1:" + (server.address() as { port: number }).port;
      const serve = (handler: (request: Request) => Promise<Response>) => server.on("request", async (request, response) => {
        const init = { method: "POST", headers: request.headers as Record<string, string>, body: await text(request) };
        response.writeHead((await handler(new Request(functionUrl, init))).status, { Connection: "close" }).end();
      });
      const [secret, apiKey] = ["whsec_" + "A".repeat(32), process.env.FLOTILLA_API_KEY ?? ""];
      const mailed = new Promise((resolve) => server.once("ada@example.com", resolve));
      const mail = (address: string) => server.emit(address);
      await client.queue("videos").send("7");
      const receipt = (await client.queue("videos").receive())[0]?.receipt ?? "";`,
    finds: `
      await mailed;
      await client.pushTargets.delete("mails");
      server.close();
      assert.equal((await client.kv.get("videos/7"))?.text(), "encoded");
      assert.equal((await client.namespace("default").kv.get("report"))?.text(), "done");`,
  },
  "docs/use/keys.md": {
    has: `
      const address = "10.0.0.7:80";
      const used: Record<string, string>[] = [];
      const changes = [() => client.kv.put("config/color", "green"), () => client.kv.delete("config/size"), async () => stop()];
      const use = (config: Map<string, string>) => {
        used.push(Object.fromEntries(config));
        void changes.shift()?.();
      };
      await client.kv.put("config/color", "blue");
      await client.kv.put("config/size", "7");
      const work = async (signal: AbortSignal) => {
        assert.equal(signal.aborted, false);
        assert.equal((await client.kv.get("workers/7"))?.text(), address);
      };`,
    finds: `
      assert.deepEqual(used, [{ color: "blue", size: "7" }, { color: "green", size: "7" }, { color: "green" }].map((all) =>
        Object.fromEntries(Object.entries(all).map(([name, value]) => ["config/" + name, value]))));
      assert.deepEqual((await client.kv.get("carts/eve"))?.json(), { items: ["tea"] });
      assert.equal(await client.kv.get("workers/7"), undefined, "the key must be deleted with its lease");`,
  },
  "docs/use/rate-limits.md": {
    finds: 'assert.equal((await client.queue("exports").get()).ready, 1n);',
  },
  "docs/use/locks.md": {
    has: `
      import type { Fence } from "@flotilla/client";
      const address = "10.0.0.7:80";
      const makeReport = async (signal: AbortSignal) => {
        assert.equal(signal.aborted, false);
        assert.equal((await client.locks.get("reports")).holders.length, 1);
        return "all is well";
      };
      const schedule = async (fence: Fence, signal: AbortSignal) => {
        await client.kv.put("scheduled", "yes", { fence });
        stop();
        assert.ok(signal.aborted);
      };`,
    finds: `
      assert.equal((await client.kv.get("reports/today"))?.text(), "all is well");
      assert.deepEqual((await client.locks.get("reports")).holders, [], "the lock must be released");
      assert.equal((await client.kv.get("scheduled"))?.text(), "yes");`,
  },
  "docs/use/jobs.md": {},
  "docs/use/queues.md": {
    has: `
      const done: string[] = [];
      const [firstHalf, secondHalf] = [async (job: string) => { done.push(job); }, async (job: string) => { done.push(job); }];
      const mail = async (text: string, lost: AbortSignal) => {
        assert.equal(lost.aborted, false);
        done.push(text);
        stop();
      };
      await client.queue("mails").send("welcome");
      await client.queue("jobs").send("count");`,
    finds: `
      assert.deepEqual(done, ["welcome", "count", "count"]);
      for (const name of ["mails", "jobs"]) {
        const { ready, inFlight, delayed } = await client.queue(name).get();
        assert.deepEqual([ready, inFlight, delayed], [0n, 0n, 0n], name);
      }`,
  },
  "docs/use/transactions.md": {
    has: `
      await client.queue("to-ship").send("7");`,
    finds: `
      assert.equal((await client.kv.get("orders/7"))?.text(), "shipped");
      assert.equal((await client.queue("mails").receive())[0]?.text(), "order 7 is on its way");
      const { ready, inFlight } = await client.queue("to-ship").get();
      assert.deepEqual([ready, inFlight], [0n, 0n]);`,
  },
  "docs/use/schedules.md": {
    finds: `
      const { next: [due], when, zone } = await client.schedules.get("nightly");
      assert.ok(due && due > new Date());
      assert.deepEqual([when, zone], [{ cron: "30 2 * * *" }, "Europe/Berlin"]);
      await client.schedules.run("nightly");
      assert.equal((await client.queue("reports").receive())[0]?.text(), "all");`,
  },
  "docs/use/triggers.md": {
    finds: `
      await client.kv.put("users/42", "Ada");
      assert.match((await client.queue("reindex").receive({ waitMs: 60_000 }))[0]?.text() ?? "", /"key":"users.42"/);
      await client.triggers.delete("index");`,
  },
  "docs/use/services.md": {
    has: `
      import { createServer } from "node:http";
      const server = createServer((request, response) => response.end(request.url === "/v1/orders/7" ? "order 7" : "?")).listen(0, "127.0.0.1");
      await new Promise((resolve) => server.once("listening", resolve));
      const [address, port] = ["127.0.0.1", (server.address() as { port: number }).port];
      const serve = async (signal: AbortSignal) => {
        assert.equal(signal.aborted, false);
        const [found] = await client.registry.resolve("orders", { zone: "eu" });
        assert.deepEqual([found?.port, found?.zone, found?.health, found?.healthNote], [port, "eu", "warning", "the disk is nearly full"]);
      };
      const another = await client.registry.register({ service: "orders", address, port });`,
    finds: `
      assert.equal((await client.registry.resolve("orders")).length, 1, "the page's instance is gone");
      await another.release();
      server.close();`,
  },
  "docs/use/config.md": {
    has: `
      await client.configs.publish("limits", "orders_max: 1000", { contentType: "yaml" });`,
    finds: 'assert.equal((await client.configs.get("limits"))?.version, 1n);',
  },
  "docs/use/workgroups.md": {
    has: `
      const begun = new Set<number>();
      const next = async (partition: number, ends: AbortSignal) => {
        begun.add(partition);
        if (begun.size === 32) {
          stop();
        }
        return "a batch";
      };`,
    finds: `
      assert.equal(await client.kv.count({ prefix: "done/" }), 32n);
      assert.deepEqual(await client.workGroups.get("indexers"), [], "the worker has left");`,
  },
  "docs/operate/tenancy.md": {
    namespace: "default", // the page's examples use this namespace
    has: `
      import { createServer } from "node:http";
      const server = createServer().listen(0, "127.0.0.1");
      await new Promise((resolve) => server.once("listening", resolve));
      const site = \`http://127.0.0.1:\${(server.address() as { port: number }).port}\`;
      const fetch = (path: string) => globalThis.fetch(new URL(path, site)); // as in a browser on that site
      await client.kv.put("flags/dark-mode", "on");`,
    finds: "server.close();",
  },
};
