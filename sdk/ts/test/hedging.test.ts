import assert from "node:assert/strict";
import { it, type TestContext } from "node:test";
import { Code, ConnectError, createRouterTransport, type Transport } from "@connectrpc/connect";
import type { Caller } from "../dist/call.js";
import { ElectionService } from "../dist/gen/flotilla/v1/election_pb.js";
import { ErrorInfoSchema, Reason } from "../dist/gen/flotilla/v1/error_pb.js";
import { KVService } from "../dist/gen/flotilla/v1/kv_pb.js";
import { LeaseService } from "../dist/gen/flotilla/v1/lease_pb.js";
import { WatchService } from "../dist/gen/flotilla/v1/watch_pb.js";
import { KV } from "../dist/kv.js";
import { renewerOf } from "../dist/lease-renewer.js";

type Internals = { renewer: undefined; close(): void; retryLoop(): { backOff(...args: unknown[]): Promise<void> } };

// The type declarations omit these internal constructors.
const { Connection } = (await import("../dist/connection.js")) as unknown as {
  Connection: new (transports: Transport[], timeoutMs: number, extras: object) => Caller & Internals;
};
const Keys = KV as unknown as new (connection: Caller, namespace: string) => KV;

const hangs = 3_600_000;
const tooManyConnections = { reason: Reason.QUOTA_EXCEEDED, metadata: { limit: "connections_max" } };
const noLeader = { reason: Reason.NOT_LEADER };

/**
 * A fake node's behavior. `a` and `b` are its response delays in milliseconds for the namespaces with those names, and `watch` is its delay
 * in starting a watch. With `rejects` it rejects writes, and with `cutOff` it cannot reach the leader. With `full` it rejects connections.
 */
type SlowNode = { a?: number; b?: number; watch?: number; rejects?: boolean; cutOff?: boolean; region?: string; full?: boolean };

/** Connects to fake nodes on a fake clock. Each node returns its own number as the revision, so a test can see which node responded. */
function cluster(t: TestContext, ...nodes: SlowNode[]) {
  t.mock.timers.enable({ apis: ["setTimeout", "Date"] });
  t.mock.method(performance, "now", () => Date.now());
  const random = t.mock.method(Math, "random", () => 0);
  const requestIds = new Set<string>();
  const transports = nodes.map((node, i) => {
    const revision = BigInt(i + 1);
    const wait = (ms: number | undefined, signal: AbortSignal) =>
      new Promise((resolve, reject) => {
        setTimeout(resolve, ms ?? 0);
        signal.addEventListener("abort", () => reject(ConnectError.from(signal.reason)));
      });
    return createRouterTransport(({ rpc }) => {
      rpc(KVService.method.batch, async ({ operations }, { signal }) => {
        if (operations.length === 0) {
          return node.region === undefined ? {} : { location: { region: node.region } };
        }
        if (node.full) {
          throw new ConnectError("full", Code.ResourceExhausted, undefined, [{ desc: ErrorInfoSchema, value: tooManyConnections }]);
        }
        const put = operations[0]?.operation.value as { namespace: "a" | "b"; requestId: string };
        requestIds.add(put.requestId);
        await wait(node[put.namespace], signal);
        const rejection = { case: "error", value: { info: { reason: Reason.REVISION_MISMATCH } } } as const;
        return { results: [{ result: node.rejects ? rejection : { case: "put" as const, value: { revision } } }] };
      });
      rpc(LeaseService.method.keepAlive, async (_, { signal }) => {
        await wait(node.a, signal);
        return { leases: [{ ttl: { seconds: 15n } }] };
      });
      rpc(ElectionService.method.leader, async (request, { signal }) => {
        if (node.cutOff) {
          throw new ConnectError("cut off", Code.Unavailable, undefined, [{ desc: ErrorInfoSchema, value: noLeader }]);
        }
        await wait(request.wait ? hangs : 0, signal);
        return {};
      });
      rpc(WatchService.method.watchOne, async function* (_, { signal }) {
        await wait(node.watch, signal);
        yield { watch: { created: true, revision } };
        if (node.cutOff) {
          yield { watch: { canceled: true, error: { info: noLeader } } };
        }
        await wait(hangs, signal);
      });
    });
  });
  const disconnected = new Set<number>();
  transports.forEach((transport, i) => void Object.assign(transport, { disconnect: () => disconnected.add(i + 1) }));
  const connection = new Connection(transports, 10_000, { spread: true, onQuotaWait: () => {} });
  t.after(() => connection.close());
  /** Advances the clock until a promise has settled, and returns the whole seconds that it took. */
  const seconds = async (work: Promise<unknown>) => {
    const began = Date.now();
    const settled = work.then(() => true);
    while (!(await Promise.race([settled, new Promise((resolve) => setImmediate(resolve))]))) {
      t.mock.timers.tick(50);
    }
    return Math.floor((Date.now() - began) / 1000);
  };
  const put = (namespace = "a") => new Keys(connection, namespace).put("k", "");
  return { connection, disconnected, random, requestIds, seconds, put };
}

it("moves to a random node in the first node's region, and leaves full nodes for other regions last", async (t) => {
  const nodes: [SlowNode, SlowNode, SlowNode] = [{ region: "east" }, { region: "east" }, { region: "west" }];
  const { seconds, put, random } = cluster(t, ...nodes);
  random.mock.mockImplementation(() => 0.99); // considers the last node first
  const servedBy = async () => {
    const written = put();
    await seconds(written);
    return Number((await written).revision);
  };
  assert.equal(await servedBy(), 1);
  await seconds(new Promise((resolve) => setTimeout(resolve, 2000)));
  assert.equal(await servedBy(), 2);
  nodes[1].full = true;
  assert.equal(await servedBy(), 1);
  nodes[0].full = true;
  assert.equal(await servedBy(), 3);
  nodes[2].full = true;
  assert.equal(await seconds(assert.rejects(put(), { reason: "QUOTA_EXCEEDED" })), 0);
});

it("stays at the first node if that reports no region", async (t) => {
  const { seconds, put, random } = cluster(t, {}, {});
  random.mock.mockImplementation(() => 0.99);
  await seconds(put());
  await seconds(new Promise((resolve) => setTimeout(resolve, 2000)));
  await seconds(put().then(({ revision }) => assert.equal(Number(revision), 1)));
});

it("moves once the first node reports its region again", async (t) => {
  const first: SlowNode = {};
  const { seconds, put, random } = cluster(t, first, { region: "" });
  random.mock.mockImplementation(() => 0.99);
  await seconds(put());
  await seconds(new Promise((resolve) => setTimeout(resolve, 40_000)));
  first.region = "";
  await seconds(put());
  await seconds(new Promise((resolve) => setTimeout(resolve, 2000)));
  await seconds(put().then(({ revision }) => assert.equal(Number(revision), 2)));
});

for (const [name, nodes, unused] of [
  ["a hedged request has lost", [{ a: 3000 }, { a: 3000 }, { a: 3000 }], [2, 3]],
  ["a hedged request has won", [{ a: hangs }, {}], [1]],
  ["a failover", [{ full: true }, {}], [1]],
] as const) {
  it(`disconnects from the other nodes after ${name}`, async (t) => {
    const { seconds, put, disconnected } = cluster(t, ...nodes);
    await seconds(put());
    assert.deepEqual([...disconnected].sort(), unused);
  });
}

it("moves a watch without reporting an interruption", async (t) => {
  const { connection, seconds, random } = cluster(t, { region: "" }, { region: "" });
  random.mock.mockImplementation(() => 0.99);
  const stream = connection.transport.stream(
    WatchService.method.watchOne,
    undefined,
    undefined,
    undefined,
    (async function* () {
      yield {};
    })(),
  );
  const read = async () => {
    for await (const _ of (await stream).message);
  };
  const interrupted = t.mock.fn();
  await seconds(read().catch((failure) => connection.retryLoop().backOff(failure, undefined, interrupted)));
  assert.equal(interrupted.mock.callCount(), 0);
});

it("avoids a node that hangs, separately for each namespace", async (t) => {
  const { seconds, put } = cluster(t, { a: hangs }, { b: hangs });
  const took = [];
  for (const namespace of ["a", "b", "a", "b"]) {
    took.push(await seconds(put(namespace)));
  }
  assert.deepEqual(took, [2, 2, 0, 0]);
});

it("skips the nodes of a failed region quickly", async (t) => {
  const { seconds, put } = cluster(t, { a: hangs }, { a: hangs }, { a: hangs }, {});
  assert.equal(await seconds(put()), 3);
});

it("completes a call if all nodes are slow", async (t) => {
  const { seconds, put, requestIds } = cluster(t, { a: 9000 }, { a: 9000 });
  assert.equal(await seconds(put()), 9);
  assert.equal(requestIds.size, 1);
});

it("succeeds if the first request is rejected but the hedged request is applied", async (t) => {
  const { seconds, put } = cluster(t, { a: 3000, rejects: true }, { a: 3000 });
  assert.equal(await seconds(put()), 5);
});

it("reports an unknown outcome if a write is rejected while the first request hangs", async (t) => {
  const { seconds, put } = cluster(t, { a: hangs }, { rejects: true });
  assert.equal(await seconds(assert.rejects(put(), { reason: "REVISION_MISMATCH", outcomeUnknown: true })), 2);
});

for (const [name, nodes] of Object.entries({ "one node hangs": [{ a: hangs }, {}], "renewals take 8 s": [{ a: 8000 }] })) {
  it(`keeps a 15 s lease if ${name}`, async (t) => {
    const { seconds, connection } = cluster(t, ...nodes);
    const end = t.mock.fn();
    renewerOf(connection).add({ namespace: "a", id: 1n, ttlMs: 15_000, noticeMs: 0, lost: undefined, lostAt: 0, end }, Date.now());
    await seconds(new Promise((resolve) => setTimeout(resolve, 60_000)));
    assert.equal(end.mock.callCount(), 0);
  });
}

for (const [name, first] of Object.entries({ "does not start it": { watch: hangs }, "hangs for calls": { a: hangs } })) {
  it(`moves a stream from a node that ${name}`, async (t) => {
    const { seconds, connection, put } = cluster(t, first, {});
    const watchUntilSecond = async () => {
      const input = (async function* () {
        yield {};
      })();
      const { message } = await connection.transport.stream(WatchService.method.watchOne, connection.closed, undefined, undefined, input);
      for await (const { watch } of message) {
        if (watch?.revision === 2n) {
          return;
        }
        void put();
      }
    };
    assert.equal(await seconds(watchUntilSecond().catch(watchUntilSecond)), 2);
  });
}

it("moves a watch to another node if its node cannot reach the leader", async (t) => {
  const { seconds, connection } = cluster(t, { cutOff: true }, {});
  const batches = new Keys(connection, "a").watchBatches({ prefix: "" });
  await seconds(batches.next());
  const resumed = batches.next();
  await seconds(resumed);
  assert.equal((await resumed).value?.revision, 2n);
});

it("retries a long poll immediately on another node if its node cannot reach the leader", async (t) => {
  const { seconds, connection } = cluster(t, { cutOff: true }, {});
  assert.equal(await seconds(connection.unary(ElectionService.method.leader, { wait: { seconds: 15n } })), 0);
});
