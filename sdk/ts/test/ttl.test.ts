import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { clone, equals } from "@bufbuild/protobuf";
import { anyPack, anyUnpack } from "@bufbuild/protobuf/wkt";
import { Code, ConnectError, type Interceptor } from "@connectrpc/connect";
import { createConnectTransport, createGrpcTransport } from "@connectrpc/connect-node";
import { createConnectTransport as createFetchTransport } from "@connectrpc/connect-web";
import { type Client, createClient } from "@flotilla/client";
import { createMemoryClient } from "@flotilla/client/testing";
import {
  AddRequestSchema,
  type BatchRequest,
  BatchRequestSchema,
  type Operation,
  type TxnOperation,
} from "../dist/gen/flotilla/v1/kv_pb.js";
import { node } from "./node.js";
import { refused } from "./refused.js";
import { patienceMs } from "./timing.js";

/** Removes the fields that an older server does not know. */
function dropTtls({ operation }: Pick<Operation | TxnOperation, "operation">): void {
  const unset = { ttl: undefined, ttlKey: new Uint8Array() };
  if (operation.case === "put" || operation.case === "add") {
    Object.assign(operation.value, unset);
  } else if (operation.case === "txn") {
    [...operation.value.success, ...operation.value.failure].forEach(dropTtls);
  } else if (operation.case === "call") {
    const add = anyUnpack(operation.value, AddRequestSchema) ?? assert.fail("expected an add");
    operation.value = anyPack(AddRequestSchema, { ...add, ...unset });
  }
}

/** Connects to the node as if it were an older version, which ignores unknown binary fields and rejects them in JSON. */
function olderServer(format: string): Client {
  // If an interceptor throws synchronously, Connect leaves the call's deadline timer running, and the process cannot exit.
  const downgrade: Interceptor = (next) => async (request) => {
    request.header.set("Authorization", `Bearer ${node.apiKey}`);
    if (request.stream || request.method.name !== "Batch") {
      return next(request);
    }
    const message = clone(BatchRequestSchema, request.message as BatchRequest);
    message.operations.forEach(dropTtls);
    if (format === "JSON" && !equals(BatchRequestSchema, message, request.message as BatchRequest)) {
      throw new ConnectError('unmarshal message: proto: (line 1:9): unknown field "ttl"', Code.InvalidArgument);
    }
    return next({ ...request, message });
  };
  const transport = createConnectTransport({ baseUrl: node.url, httpVersion: "2", interceptors: [downgrade] });
  return createClient({ transport, timeoutMs: patienceMs });
}

describe("a TTL", () => {
  const ttlMs = 600_000;

  for (const format of ["binary", "JSON"]) {
    it(`is never dropped by an older server, in ${format}`, async (t) => {
      const older = olderServer(format);
      t.after(() => older.close());
      await Promise.all([older.kv.put(format, "", { ttlMs, requestId: format }), older.kv.put("same batch", "")]);
      assert.equal((await older.leases.get((await older.kv.get(format))?.lease ?? 0n)).ttlMs, ttlMs);
      await refused(older.kv.add("new", 1, { ttlMs }), "UNIMPLEMENTED");
      await refused(older.transaction({ do: [{ transaction: { do: [{ put: "new", value: "", ttlMs }] } }] }), "UNIMPLEMENTED");
      await refused(older.transaction({ do: [{ put: "new", value: "" }], else: [{ add: "new", delta: 1, ttlMs }] }), "UNIMPLEMENTED");
      assert.equal(await older.kv.get("new"), undefined);
    });
  }

  for (const useBinaryFormat of [true, false]) {
    for (const createTransport of [createConnectTransport, createGrpcTransport, createFetchTransport]) {
      const key = `${createTransport === createFetchTransport ? "fetch" : createTransport.name}, ${useBinaryFormat ? "binary" : "JSON"}`;
      it(`is set by an add over ${key}`, async (t) => {
        const authorize: Interceptor = (next) => (request) => {
          request.header.set("Authorization", `Bearer ${node.apiKey}`);
          return next(request);
        };
        const transport = createTransport({ baseUrl: node.url, httpVersion: "2", useBinaryFormat, interceptors: [authorize] });
        const client = createClient({ transport, timeoutMs: patienceMs });
        t.after(() => client.close());
        await Promise.all([client.kv.add(key, 1, { ttlMs }), client.kv.put("same batch", "")]);
        assert.equal((await client.kv.add(key, 1, { ttlMs })).value, 2n);
        assert.equal((await client.leases.get((await client.kv.get(key))?.lease ?? 0n)).ttlMs, ttlMs);
      });
    }
  }

  it("is restarted only by a successful put in the in-memory client", async () => {
    const memory = createMemoryClient();
    memory.advance(0);
    await memory.transaction({
      do: [
        { put: "claim", value: "", ttlMs },
        { put: "session", value: "", ttlMs },
        { add: "count", delta: 1, ttlMs },
      ],
    });
    memory.advance(ttlMs - 1);
    await refused(memory.kv.put("claim", "", { ttlMs, ifAbsent: true }), "KEY_EXISTS");
    await refused(
      memory.transaction({
        do: [
          { put: "claim", value: "", ttlMs },
          { add: "session", delta: 1 },
        ],
      }),
      "NOT_A_NUMBER",
    );
    assert.equal((await memory.kv.add("count", 1, { ttlMs })).value, 2n);
    await memory.kv.put("session", "", { ttlMs });
    memory.advance(1);
    assert.equal(await memory.kv.count({ prefix: "c" }), 0n);
    assert.ok(await memory.kv.get("session"));
  });
});
