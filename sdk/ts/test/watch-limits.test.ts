import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { create, type DescMessage, type MessageShape } from "@bufbuild/protobuf";
import type { Transport } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-node";
import { type ChangeBatch, type Client, createClient, type FlotillaError } from "@flotilla/client";
import { Reason } from "../dist/gen/flotilla/v1/error_pb.js";
import { type WatchCreate, type WatchManyResponseSchema, WatchResponseSchema } from "../dist/gen/flotilla/v1/watch_pb.js";
import { client, newTenant, node } from "./node.js";

type Watch = AsyncGenerator<ChangeBatch, void, undefined>;

const numbers = (count: number, from = 0) => Array.from({ length: count }, (_, i) => String(from + i));

/** begin starts a watch, and returns it once it is established. */
async function begin(far: Client, prefix: string, interrupted?: (error: FlotillaError) => void): Promise<Watch> {
  const batches = far.kv.watchBatches({ prefix }, interrupted && { interrupted });
  await batches.next();
  return batches;
}

/** text returns a watch's next value, and closes the watch. */
async function text(watch: Watch): Promise<string | undefined> {
  for await (const { changes } of watch) {
    if (changes[0] !== undefined) {
      return changes[0].entry?.text();
    }
  }
  return undefined;
}

/** shown writes a value for each watch, and returns the values that the watches deliver. */
async function shown(watches: ReadonlyMap<string, Watch>): Promise<(string | undefined)[]> {
  const seen = Promise.all([...watches.values()].map(text));
  await Promise.all([...watches.keys()].map((prefix) => client.kv.put(`${prefix}a`, prefix)));
  return seen;
}

/**
 * Limited provides a client whose transport enforces watch and stream limits like the server. A watch counts from its request until its
 * stream closes. To simulate the server's delay, Limited notices a closed stream only after the next stream has started.
 */
class Limited {
  readonly client: Client;
  /** The requests, in order. */
  readonly asked: (readonly WatchCreate[])[] = [];
  #streams: { counted: number; over: boolean }[] = [];

  constructor(watchesMax: number, streamsMax: number) {
    const { unary, stream } = createConnectTransport({
      baseUrl: node.url,
      httpVersion: "2",
      interceptors: [
        (next) => (call) => {
          call.header.set("Authorization", `Bearer ${node.apiKey}`);
          return next(call);
        },
      ],
    });
    const counting: Transport["stream"] = async (method, signal, timeoutMs, header, input) => {
      if (!method.name.startsWith("Watch")) {
        return stream(method, signal, timeoutMs, header, input);
      }
      const { value: message } = await input[Symbol.asyncIterator]().next();
      const { watches, watch } = message as { watches?: WatchCreate[]; watch?: WatchCreate };
      const creates = watches ?? (watch ? [watch] : []);
      this.asked.push(creates);
      const counted = this.#streams.reduce((sum, one) => sum + one.counted, 0);
      const room = this.#streams.length < streamsMax ? Math.max(0, watchesMax - counted) : 0;
      const limit = this.#streams.length < streamsMax ? "watches_max" : "watch_streams_max";
      this.#streams = this.#streams.filter(({ over }) => !over);
      const taken = creates.slice(0, room);
      const refused = creates.slice(room).map(({ watchId }) => refusal(method.output, watchId, limit));
      if (taken.length === 0) {
        return { stream: true, service: method.parent, method, header: new Headers(), trailer: new Headers(), message: each(refused) };
      }
      const own = { counted: taken.length, over: false };
      this.#streams.push(own);
      signal?.addEventListener("abort", () => {
        own.over = true;
      });
      const passed = watches ? { ...message, watches: taken } : message;
      const response = await stream(method, signal, timeoutMs, header, each([passed as typeof message & object]));
      return { ...response, message: each(refused, response.message) };
    };
    this.client = createClient({ transport: { unary, stream: counting } });
  }
}

function refusal<O extends DescMessage>(output: O, watchId: bigint, limit: string): MessageShape<O> {
  const info = { reason: Reason.QUOTA_EXCEEDED, domain: "flotilla", metadata: { limit } };
  const watch = create(WatchResponseSchema, { watchId, canceled: true, error: { message: `the limit ${limit} is reached`, info } });
  return create(output as unknown as typeof WatchManyResponseSchema, { watch }) as MessageShape<O>;
}

async function* each<T>(first: readonly T[], then?: AsyncIterable<T>): AsyncGenerator<T> {
  yield* first;
  if (then !== undefined) {
    yield* then;
  }
}

describe("watches near a limit", () => {
  it("can start after other watches are closed, without losing events on the watches that stay open", { timeout: 60_000 }, async () => {
    const limited = new Limited(10, 100);
    const interrupted = (error: FlotillaError) => assert.fail(error);
    const names = numbers(9).map((i) => `places/${i}/`);
    const watches = await Promise.all(names.map((name) => begin(limited.client, name, interrupted)));
    await Promise.all(watches.slice(4).map((watch) => watch.return()));
    const all = new Map(watches.slice(0, 4).map((watch, i) => [names[i] ?? "", watch]));
    await client.kv.put("places/0/early", "early"); // not read until all watches have started
    await Promise.all(
      numbers(6, 20).map(async (i) => {
        all.set(`places/${i}/`, await begin(limited.client, `places/${i}/`, interrupted));
      }),
    );
    const wanted = [...all.keys()].map((name) => (name === "places/0/" ? "early" : name));
    assert.deepEqual(await shown(all), wanted);
    limited.client.close();
  });

  it("share a stream once the limit on streams is reached", { timeout: 60_000 }, async () => {
    const limited = new Limited(100, 1);
    const all = new Map<string, Watch>();
    for (const i of numbers(4)) {
      all.set(`streams/${i}/`, await begin(limited.client, `streams/${i}/`, (error) => assert.fail(error)));
    }
    assert.deepEqual(await shown(all), [...all.keys()]);
    limited.client.close();
  });

  it("do not disturb existing watches when the limit is reached", { timeout: 60_000 }, async () => {
    const limited = new Limited(3, 100);
    const names = numbers(3).map((i) => `full/${i}/`);
    const watches = await Promise.all(names.map((name) => begin(limited.client, name, (error) => assert.fail(error))));
    const error = await new Promise<FlotillaError>((resolve) => {
      begin(limited.client, "full/3/", resolve).catch(() => {}); // the client closes before this watch starts
    });
    assert.deepEqual([error.reason, error.metadata["limit"]], ["QUOTA_EXCEEDED", "watches_max"]);
    assert.deepEqual(
      limited.asked.map(({ length }) => length),
      [3, 1],
    );
    assert.deepEqual(await shown(new Map(watches.map((watch, i) => [names[i] ?? "", watch]))), names);
    limited.client.close();
  });

  it("report an error if no stream is available", { timeout: 60_000 }, async () => {
    const { client: far } = new Limited(100, 0);
    const told = numbers(2).map(
      (i) =>
        new Promise<FlotillaError>((resolve) => {
          begin(far, `none/${i}/`, resolve).catch(() => {}); // the client closes before this watch starts
        }),
    );
    assert.deepEqual(
      (await Promise.all(told)).map(({ metadata }) => metadata["limit"]),
      ["watch_streams_max", "watch_streams_max"],
    );
    far.close();
  });

  it("can start even if the server still counts closed watches toward the limit", { timeout: 120_000 }, async () => {
    const far = (await newTenant({ watches_max: 20 })).client();
    const interrupted = (error: FlotillaError) => assert.fail(error);
    let watches = await Promise.all(numbers(20).map((i) => begin(far, `real/${i}/`, interrupted)));
    for (const i of numbers(3, 20)) {
      await Promise.all(watches.splice(0, 10).map((watch) => watch.return()));
      watches = [...watches, ...(await Promise.all(numbers(10).map((j) => begin(far, `real/${i}/${j}/`, interrupted))))];
    }
    const seen = Promise.all(watches.map(text));
    await Promise.all(["21", "22"].flatMap((i) => numbers(10).map((j) => far.kv.put(`real/${i}/${j}/a`, j))));
    assert.deepEqual(await seen, [...numbers(10), ...numbers(10)]);
    far.close();
  });
});
