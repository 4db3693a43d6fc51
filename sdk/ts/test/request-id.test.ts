import assert from "node:assert/strict";
import { it } from "node:test";
import { Code, ConnectError, type Transport } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-node";
import { createClient, FlotillaError } from "@flotilla/client";
import { newTenant } from "./node.js";

const isUnknown = (error: unknown) => error instanceof FlotillaError && error.outcomeUnknown;

it("creates only one API key if the response is lost", async () => {
  const { url, apiKey } = await newTenant();
  const real = createConnectTransport({ baseUrl: url, httpVersion: "1.1" });
  const losing: Transport = {
    stream: real.stream,
    unary: async (method, signal, timeoutMs, _, input) => {
      await real.unary(method, signal, timeoutMs, { authorization: `Bearer ${apiKey}` }, input);
      throw new ConnectError("the connection was cut", Code.Unavailable);
    },
  };
  using unlucky = createClient({ transport: losing });
  await assert.rejects(unlucky.tenant.createApiKey({ description: "once", timeoutMs: 5000 }), isUnknown);
  using owner = createClient({ url, apiKey });
  assert.equal((await owner.tenant.apiKeys()).filter((key) => key.description === "once").length, 1);
});

it("marks all but the first request IDs of each second, and starts a new group each second", async (t) => {
  const { requestIds } = (await import(new URL("../dist/request-id.js", import.meta.url).href)) as { requestIds: () => () => string };
  t.mock.timers.enable({ apis: ["Date"] });
  const next = requestIds();
  const groups = () => Array.from({ length: 20 }, () => /^sdk~(.+)~/.exec(next())?.[1]);
  const first = groups();
  t.mock.timers.tick(1000);
  const second = groups();
  assert.deepEqual([first[0], second[0]], [undefined, undefined]);
  assert.equal(new Set([...first, ...second].filter(Boolean)).size, 2);
});
