// Service and configuration watches against a scripted server. tests/chaos compares them with a real cluster.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http2";
import type { AddressInfo } from "node:net";
import { PassThrough } from "node:stream";
import { describe, it, type TestContext } from "node:test";
import { gzipSync } from "node:zlib";
import { create, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import { anyPack, anyUnpack } from "@bufbuild/protobuf/wkt";
import { createRouterTransport } from "@connectrpc/connect";
import { connectNodeAdapter } from "@connectrpc/connect-node";
import { createClient, type Instance } from "@flotilla/client";
import { z } from "zod";
import { Compression } from "../dist/gen/flotilla/v1/compression_pb.js";
import { ConfigForm, ConfigService, type FetchConfigsRequest, FetchConfigsResponseSchema } from "../dist/gen/flotilla/v1/config_pb.js";
import { ResolveServiceRequestSchema, ResolveServiceResponseSchema } from "../dist/gen/flotilla/v1/registry_pb.js";
import { type Wait, WaitService } from "../dist/gen/flotilla/v1/wait_pb.js";
import { eventually } from "./timing.js";

type ServiceResponse = MessageInitShape<typeof ResolveServiceResponseSchema>;
type ConfigResponse = MessageInitShape<typeof FetchConfigsResponseSchema>;

/** scriptedService starts a watch on a server whose wait stream the test controls. */
async function scriptedService(t: TestContext) {
  const waits: Wait[] = [];
  const canceled: bigint[] = [];
  let responses = new PassThrough({ objectMode: true });
  const handler = connectNodeAdapter({
    routes: (router) =>
      router.rpc(WaitService.method.await, async function* (requests) {
        const own = new PassThrough({ objectMode: true });
        responses = own;
        const receive = async () => {
          for await (const request of requests) {
            waits.push(...request.waits);
            canceled.push(...request.cancelIds);
            own.write({});
          }
        };
        void receive()
          .catch(() => {})
          .finally(() => own.end());
        yield* own;
      }),
  });
  const server = createServer(handler);
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  const client = createClient({ url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, apiKey: "flk_test_test" });
  t.after(() => {
    client.close();
    server.close();
  });
  const lists = client.registry.watch("orders", { zone: "a" });
  return {
    lists,
    canceled,
    next: async () => (await lists.next()).value as Instance[],
    /** Returns the nth wait that the client starts, and its request. */
    async wait(n: number) {
      await eventually(() => waits.length > n, 1);
      const { id, follow, request } = waits[n] as Wait;
      return { id, follow, request: request && anyUnpack(request, ResolveServiceRequestSchema) };
    },
    /** Sends results for the latest wait in one message. */
    push(answers: ServiceResponse[], lastHasMore = true) {
      const results = answers.map((answer, i) => ({
        id: waits.at(-1)?.id,
        more: lastHasMore || i < answers.length - 1,
        result: { case: "answer", value: anyPack(ResolveServiceResponseSchema, create(ResolveServiceResponseSchema, answer)) },
      }));
      responses.write({ results });
    },
  };
}

const named = (...ids: string[]) => ids.map((id) => ({ id }));
const idsOf = (instances: Instance[]) => instances.map(({ id }) => id);
const whole = { version: 1n, instances: named("b", "d", "\uff5e") };

describe("a service watch", () => {
  it("applies pushed differences in byte order, and leaves earlier lists alone", async (t) => {
    const service = await scriptedService(t);
    const first = service.next();
    const { follow, request } = await service.wait(0);
    assert.deepEqual([follow, request?.acceptChanges, request?.compression, request?.zone], [true, true, Compression.GZIP_PROTO, "a"]);
    service.push([whole]);
    const before = await first;
    before.reverse(); // the list belongs to the application
    const second = service.next();
    service.push([
      { version: 2n, baseVersion: 1n, instances: named("a", "\u{1f600}"), removedIds: ["c", "d"] },
      { version: 3n, baseVersion: 2n, instances: [{ id: "b", port: 80 }] },
    ]);
    const after = await second;
    assert.deepEqual(idsOf(after), ["a", "b", "\uff5e", "\u{1f600}"]);
    assert.equal(after[1]?.port, 80);
    assert.equal(after[2], before[0], "an unchanged instance must not be converted again");
    assert.deepEqual(idsOf(before), ["\uff5e", "d", "b"]);
    assert.equal(before[2]?.port, 0);
    await service.lists.return();
    await eventually(() => service.canceled.length === 1);
  });

  it("decompresses a list, and yields nothing for an empty difference", async (t) => {
    const service = await scriptedService(t);
    const first = service.next();
    await service.wait(0);
    service.push([{ compressed: gzipSync(toBinary(ResolveServiceResponseSchema, create(ResolveServiceResponseSchema, whole))) }], false);
    assert.equal((await first).length, 3);
    const second = service.next();
    await service.wait(1);
    service.push([{ version: 2n, baseVersion: 1n }], false);
    assert.equal((await service.wait(2)).request?.knownVersion, 2n);
    service.push([{ version: 0n }]);
    assert.deepEqual(await second, []);
  });

  it("reads the whole list again if a difference has another base", async (t) => {
    const service = await scriptedService(t);
    const first = service.next();
    const { id } = await service.wait(0);
    service.push([whole, { version: 3n, baseVersion: 2n, removedIds: ["b"] }]);
    assert.equal((await service.wait(1)).request?.knownVersion, undefined);
    service.push([{ version: 3n, instances: named("x") }]);
    assert.deepEqual(idsOf(await first), ["x"]);
    await eventually(() => service.canceled.includes(id));
  });

  it("drops a backlog, and asks for the changes since its version", async (t) => {
    const service = await scriptedService(t);
    const first = service.next();
    await service.wait(0);
    const backlog = Array.from({ length: 300 }, (_, i) => ({ version: BigInt(i + 2), baseVersion: BigInt(i + 1), instances: named("z") }));
    service.push([whole, ...backlog]);
    assert.equal((await first).length, 3);
    const second = service.next();
    assert.equal((await service.wait(1)).request?.knownVersion, 1n);
    service.push([{ version: 400n, baseVersion: 1n, removedIds: ["b", "d"] }]);
    assert.deepEqual(idsOf(await second), ["\uff5e"]);
  });

  it("cancels its wait if the application stops reading", async (t) => {
    const service = await scriptedService(t);
    const first = service.next();
    await service.wait(0);
    service.push([whole]);
    await first;
    await eventually(() => service.canceled.length === 1);
  });
});

/** scriptedConfigs returns a client whose FetchConfigs calls get these responses, and then wait. */
function scriptedConfigs(t: TestContext, ...responses: ConfigResponse[]) {
  const requests: FetchConfigsRequest[] = [];
  const transport = createRouterTransport((router) =>
    router.rpc(ConfigService.method.fetchConfigs, (request, { signal }) => {
      requests.push(request);
      return responses.shift() ?? (request.stopped || signal.aborted ? {} : once(signal, "abort").then(() => ({})));
    }),
  );
  const client = createClient({ transport, serverless: true });
  t.after(() => client.close());
  return { configs: client.configs, requests };
}

const bytes = (text: string) => new TextEncoder().encode(text);
const version = (n: bigint, content: object) => ({ documents: [{ name: "limits", version: n, serial: 10n * n, ...content }] });
const initial = version(1n, { body: bytes("max: 1"), json: bytes('{"max":1}') });
const maxIs = (text: string) => ({
  delta: {
    body: [{ length: 5, insert: bytes(text) }],
    json: [
      { length: 7, insert: bytes(text) },
      { offset: 8, length: 1 },
    ],
  },
});

describe("a configuration watch", () => {
  it("applies deltas to both forms, and reads the whole document again if a delta does not fit", async (t) => {
    const { configs, requests } = scriptedConfigs(
      t,
      { compressed: gzipSync(toBinary(FetchConfigsResponseSchema, create(FetchConfigsResponseSchema, initial))) },
      version(2n, maxIs("2")),
      version(3n, { delta: { body: [{ offset: 3, length: 100 }] } }),
      version(3n, { body: bytes("max: 3"), json: bytes('{"max":3}') }),
    );
    const seen: unknown[] = [];
    for await (const served of configs.observe("limits")) {
      seen.push(served?.text(), served?.json());
      served?.body.fill(0); // the body belongs to the application
      if (served?.version === 3n) {
        break;
      }
    }
    assert.deepEqual(seen, ["max: 1", { max: 1 }, "max: 2", { max: 2 }, "max: 3", { max: 3 }]);
    assert.deepEqual(
      requests.map(({ knownSerials }) => knownSerials),
      [[], [10n], [20n], []],
    );
    for (const { acceptChanges, form, watcherId, reports } of requests) {
      assert.deepEqual([acceptChanges, form, watcherId, reports], [true, ConfigForm.UNSPECIFIED, requests[0]?.watcherId, []]);
      assert.notEqual(watcherId, "");
    }
  });

  it("reports the version in use, and why it rejected a version", async (t) => {
    const { configs, requests } = scriptedConfigs(t, initial, version(2n, maxIs("0")), version(3n, maxIs("3")));
    const limits = await configs.watch("limits", z.object({ max: z.number().min(1, "x".repeat(2000)) }), { onError: () => {} });
    await eventually(() => requests.length === 4);
    assert.deepEqual(limits.value, { max: 3 });
    assert.deepEqual(
      requests.map(({ form, reports: [report] }) => [form, report?.name, report?.version, report?.rejectedVersion, report?.error.length]),
      [
        [ConfigForm.JSON, "limits", 0n, 0n, 0],
        [ConfigForm.JSON, "limits", 1n, 0n, 0],
        [ConfigForm.JSON, "limits", 1n, 2n, 1024],
        [ConfigForm.JSON, "limits", 3n, 0n, 0],
      ],
    );
    assert.match(requests[2]?.reports[0]?.error ?? "", /does not match the schema/);
    await limits.release();
    await eventually(() => requests.length === 5);
    assert.deepEqual([requests[4]?.stopped, requests[4]?.watcherId, requests[4]?.wait], [true, requests[0]?.watcherId, undefined]);
  });

  it("leaves its error on the server if it cannot start", async (t) => {
    const { configs, requests } = scriptedConfigs(t, initial);
    await assert.rejects(configs.watch("limits", z.string(), { onError: () => {} }), /does not match the schema/);
    await eventually(() => requests.some(({ stopped, reports }) => stopped && reports[0]?.rejectedVersion === 1n));
  });

  it("asks for no compression if the runtime has no gzip", async (t) => {
    const original = globalThis.DecompressionStream;
    t.after(() => Object.assign(globalThis, { DecompressionStream: original }));
    Object.assign(globalThis, { DecompressionStream: undefined });
    const { configs, requests } = scriptedConfigs(t, initial);
    await configs.observe("limits").next();
    assert.equal(requests[0]?.compression, Compression.UNSPECIFIED);
  });
});
