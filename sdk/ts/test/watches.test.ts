import assert from "node:assert/strict";
import { createServer, request } from "node:http";
import type { AddressInfo } from "node:net";
import { describe, it } from "node:test";
import { Code, ConnectError, type Transport } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-node";
import { type ChangeBatch, type Client, createClient, type WatchOptions } from "@flotilla/client";
import type { WatchCreate, WatchManyRequest, WatchOneRequest } from "../dist/gen/flotilla/v1/watch_pb.js";
import { client, node } from "./node.js";
import { refused } from "./refused.js";
import { Relay } from "./relay.js";

/** A Tally is a client that counts its watch streams. */
class Tally {
  readonly client: Client;
  /** The watches of each opened stream. */
  readonly begun: (readonly WatchCreate[])[] = [];
  open = 0;
  openMax = 0;
  /** Whether new streams are rejected. */
  refuses = false;

  constructor(url = node.url) {
    const { unary, stream } = createConnectTransport({
      baseUrl: url,
      httpVersion: "2",
      interceptors: [
        (next) => (call) => {
          call.header.set("Authorization", `Bearer ${node.apiKey}`);
          return next(call);
        },
      ],
    });
    const transport: Transport = {
      unary,
      stream: async (method, signal, timeoutMs, header, input) => {
        if (!method.name.startsWith("Watch")) {
          return stream(method, signal, timeoutMs, header, input);
        }
        if (this.refuses) {
          throw new ConnectError("refused for the test", Code.Unavailable);
        }
        this.open++;
        this.openMax = Math.max(this.open, this.openMax);
        signal?.addEventListener("abort", () => this.open--, { once: true });
        return stream(method, signal, timeoutMs, header, this.#noted(input));
      },
    };
    this.client = createClient({ transport, timeoutMs: 60_000 });
  }

  /** The number of started watches, across all streams. */
  get beginnings(): number {
    return this.begun.reduce((sum, { length }) => sum + length, 0);
  }

  async *#noted<T>(input: AsyncIterable<T>): AsyncGenerator<T> {
    for await (const message of input) {
      const asked = message as WatchManyRequest | WatchOneRequest;
      this.begun.push("watches" in asked ? asked.watches : asked.watch ? [asked.watch] : []);
      yield message;
    }
  }
}

/** begin starts a watch, and returns its batches once it is established. */
async function begin(far: Client, prefix: string, options: WatchOptions = {}): Promise<AsyncGenerator<ChangeBatch, void, undefined>> {
  const batches = far.kv.watchBatches({ prefix }, options);
  await batches.next();
  return batches;
}

/** texts returns a watch's next values, and closes the watch. */
async function texts(batches: AsyncIterable<ChangeBatch>, count: number): Promise<string[]> {
  const seen: string[] = [];
  for await (const { changes } of batches) {
    seen.push(...changes.map(({ entry }) => entry?.text() ?? ""));
    if (seen.length >= count) {
      break;
    }
  }
  return seen;
}

const numbers = (count: number) => Array.from({ length: count }, (_, i) => String(i));

describe("watches of one client", () => {
  it("scale to over a thousand without blocking calls", async () => {
    const tally = new Tally();
    const names = numbers(1100).map((i) => `room/${i}/`);
    const watches = await Promise.all(names.map((name) => begin(tally.client, name)));
    const seen = Promise.all(watches.map((watch) => texts(watch, 1)));
    await Promise.all(names.map((name) => tally.client.kv.put(`${name}a`, name)));
    assert.deepEqual(
      await seen,
      names.map((name) => [name]),
    );
    assert.deepEqual([tally.openMax, tally.beginnings, tally.open], [2, 1100, 0], "a stream holds 1,000 watches, and closes with the last");
    tally.client.close();
  });

  it("use at most two streams, plus one replacement stream, if they are started one after another", async ({ mock }) => {
    const tally = new Tally();
    const count = 150;
    const watches: AsyncGenerator<ChangeBatch, void, undefined>[] = [];
    // Postpone all timers, so that the client keeps waiting for a watch that starts slowly. The test does not use mock timers, because
    // they could not clear the timers of the previous test.
    const start = setTimeout;
    const postponed = mock.method(globalThis, "setTimeout", (run: () => void) => start(run, 3_600_000).unref());
    for (const i of numbers(count)) {
      watches.push(await begin(tally.client, `turn/${i}/`));
    }
    postponed.mock.restore();
    assert.ok(tally.openMax <= 3, `${tally.openMax} streams were open; expected at most two plus one replacement`);
    assert.ok(tally.beginnings < 1.5 * count ** 1.5, `${tally.beginnings} watches were started or restarted`);
    const seen = Promise.all(watches.map((watch) => texts(watch, 1)));
    await Promise.all(numbers(count).map((i) => client.kv.put(`turn/${i}/a`, i)));
    assert.deepEqual(
      await seen,
      numbers(count).map((i) => [i]),
    );
    tally.client.close();
  });

  it("deliver each change once and in order while others start and stop, across dropped connections", async () => {
    const relay = await Relay.start(node.url);
    const tally = new Tally(relay.url);
    const written = numbers(150);
    const { revision } = await client.kv.put("before", "");
    let interruptions = 0;
    const seen: Promise<string[]>[] = [];
    for (const i of written) {
      await client.kv.put(`joins/${Number(i) % 7}`, i);
      if (Number(i) % 10 === 0) {
        const options = { from: revision + 1n, interrupted: () => interruptions++ };
        seen.push(texts(tally.client.kv.watchBatches({ prefix: "joins/" }, options), written.length));
        await (await begin(tally.client, "nothing/")).return();
      }
      if (Number(i) % 50 === 35) {
        relay.cut();
      }
    }
    for (const one of await Promise.all(seen)) {
      assert.deepEqual(one, written);
    }
    assert.ok(interruptions > 0);
    tally.client.close();
    await relay.stop();
  });

  it("continue when one of them is rejected", async () => {
    const tally = new Tally();
    const { revision } = await client.kv.put("old/a", "1");
    await client.kv.put("old/a", "2");
    await client.kv.compact((await client.kv.put("old/a", "3")).revision);
    const interrupted = () => assert.fail("the other watches must not be interrupted");
    const others = Promise.all([begin(tally.client, "well/", { interrupted }), begin(tally.client, "well/", { interrupted })]);
    await refused(tally.client.kv.watch("old/a", { from: revision }).next(), "REVISION_COMPACTED");
    const seen = (await others).map((watch) => texts(watch, 1));
    await client.kv.put("well/a", "4");
    assert.deepEqual(await Promise.all(seen), [["4"], ["4"]]);
    assert.equal(tally.begun[0]?.length, 3, "all three watches must start on the same stream");
    tally.client.close();
  });

  it("keep receiving changes on their old stream until its replacement is established", async () => {
    const tally = new Tally();
    const first = await begin(tally.client, "stay/", { interrupted: () => assert.fail("the first watch must not be interrupted") });
    tally.refuses = true;
    let second: Promise<AsyncGenerator<ChangeBatch, void, undefined>> | undefined;
    await new Promise<void>((resolve) => {
      second = begin(tally.client, "stay/", { interrupted: () => resolve() });
    });
    const seen = texts(first, 2);
    await client.kv.put("stay/a", "1");
    tally.refuses = false;
    assert.ok(second);
    const late = texts(await second, 1);
    await client.kv.put("stay/a", "2");
    assert.deepEqual([await seen, await late], [["1", "2"], ["2"]]);
    tally.client.close();
  });

  it("are not blocked by a slow reader, which misses no changes", async () => {
    const tally = new Tally();
    const [slow, quick, quiet] = await Promise.all(["load/", "load/", "quiet/"].map((prefix) => begin(tally.client, prefix)));
    assert.ok(slow && quick && quiet);
    const written = numbers(120).map((i) => i.padEnd(50_000, "."));
    const { revision: first } = await client.kv.put("load/a", "first");
    const seen = texts(quick, written.length + 1);
    for (const text of written) {
      await client.kv.put("load/a", text);
    }
    assert.deepEqual(await seen, ["first", ...written]);
    const next = texts(quiet, 1);
    await client.kv.put("quiet/a", "x");
    assert.deepEqual(await next, ["x"]);
    const before = tally.begun.length;
    assert.deepEqual(await texts(slow, written.length + 1), ["first", ...written]);
    const again = tally.begun.slice(before).flat();
    const [from = 0n] = again.map(({ startRevision }) => startRevision);
    assert.ok(from > first && from < first + 30n, `buffering must be bounded: the slow watch resumed after ${from - first} changes`);
    tally.client.close();
  });

  it("use one stream each on servers without WatchMany", async () => {
    const asked: string[] = [];
    const old = createServer((call, answer) => {
      const { method, url: path = "", headers } = call;
      asked.push(path.slice(path.lastIndexOf("/") + 1));
      if (path.endsWith("/WatchMany")) {
        answer.writeHead(404).end("404 page not found\n");
        return;
      }
      const passed = request(node.url, { method, path, headers }, (found) => {
        answer.writeHead(found.statusCode ?? 502, found.headers);
        found.pipe(answer);
      });
      call.pipe(passed);
      answer.on("close", () => passed.destroy());
      passed.on("error", () => answer.destroy());
    });
    await new Promise<void>((resolve) => old.listen(0, "127.0.0.1", resolve));
    const far = createClient({ url: `http://127.0.0.1:${(old.address() as AddressInfo).port}`, apiKey: node.apiKey });
    const interrupted = () => assert.fail("falling back to WatchOne must not be reported as an interruption");
    const watches = await Promise.all(numbers(5).map((i) => begin(far, `apart/${i}/`, { interrupted })));
    watches.push(await begin(far, "apart/5/", { interrupted }));
    const seen = Promise.all(watches.map((watch) => texts(watch, 1)));
    await Promise.all(numbers(6).map((i) => far.kv.put(`apart/${i}/a`, i)));
    assert.deepEqual(
      await seen,
      numbers(6).map((i) => [i]),
    );
    assert.equal(asked.filter((method) => method === "WatchMany").length, 1);
    assert.equal(asked.filter((method) => method === "WatchOne").length, 6);
    far.close();
    old.closeAllConnections();
    await new Promise((resolve) => old.close(resolve));
  });
});
