import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, type RequestListener } from "node:http";
import type { AddressInfo } from "node:net";
import { buffer, text } from "node:stream/consumers";
import { describe, it, type TestContext } from "node:test";
import {
  deferAck,
  Jobs,
  jobKind,
  lambdaPushHandler,
  type Message,
  nodePushHandler,
  PushJobs,
  PushVerifier,
  permanent,
  pushHandler,
  retryAfter,
} from "@flotilla/client";
import { Webhook } from "standardwebhooks";
import { z } from "zod";
import { client } from "./node.js";
import { all, refused } from "./refused.js";
import { eventually } from "./timing.js";

const secret = `whsec_${btoa("a key that only tests use")}`;
const welcome = jobKind("welcome", z.object({ address: z.string() }));

async function serve(t: TestContext, listener: RequestListener): Promise<string> {
  const server = createServer(listener).listen(0, "127.0.0.1");
  await once(server, "listening");
  t.after(() => server.close().closeAllConnections());
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

/** Returns a push request signed by the standardwebhooks library, an independent implementation of the signature scheme. */
function signed(at = new Date(), fields = {}) {
  const body = JSON.stringify({ type: "message", queue: "q", message_id: "9007199254740993", body: "héllo", sent_at: at, ...fields });
  const headers = {
    "Webhook-Id": "msg_1",
    "Webhook-Timestamp": String(Math.floor(at.getTime() / 1000)),
    "Webhook-Signature": `v1,other ${new Webhook(secret).sign("msg_1", at, body)}`,
  };
  return { method: "POST", headers, body };
}

describe("a push handler", () => {
  const request = (init: RequestInit = signed()) => new Request("http://receiver.test", init);

  it("returns the result of a tracked job", async () => {
    const handle = (message: Message) => message.setResult(Uint8Array.of(255, 0));
    const tracked = signed(new Date(), { tracked: true });
    const response = await pushHandler(handle, { secret })(request(tracked));
    assert.equal(response.headers.get("Flotilla-Result"), "body");
    assert.deepEqual(new Uint8Array(await response.arrayBuffer()), Uint8Array.of(255, 0));
    const { statusCode, body, isBase64Encoded } = await lambdaPushHandler(handle, { secret })(tracked);
    assert.deepEqual([statusCode, body, isBase64Encoded], [200, "/wA=", true]);
    assert.equal((await pushHandler(handle, { secret })(request())).status, 204);
  });

  it("converts the callback's errors to HTTP responses", async () => {
    for (const [error, status, name, value] of [
      [Object.create(null), 500, "Flotilla-No-Retry", null],
      [permanent("no"), 422, "Flotilla-No-Retry", "true"],
      [retryAfter(1500), 500, "Retry-After", "2"],
      [deferAck(60_000), 202, "Flotilla-Defer-Ack", "60"],
    ] as const) {
      const response = await pushHandler(() => Promise.reject(error), { secret, onError: () => assert.fail() })(request());
      assert.deepEqual([response.status, response.headers.get(name)], [status, value]);
    }
  });

  it("does not acknowledge a message if the callback returns an HTTP error response", async () => {
    const job = () => signed(new Date(), { body: '{"address":"ada"}', attributes: { kind: "welcome" } });
    const options = { secret, onError: () => {} };
    for (const [returned, headers, status, name, value] of [
      [200, {}, 204, "Flotilla-Defer-Ack", null],
      [500, {}, 500, "Flotilla-No-Retry", null],
      [410, {}, 500, "Retry-After", null],
      [429, { "Retry-After": "7" }, 500, "Retry-After", "7"],
      [400, { "Flotilla-No-Retry": "true" }, 422, "Flotilla-No-Retry", "true"],
      [202, { "Flotilla-Defer-Ack": "60" }, 202, "Flotilla-Defer-Ack", "60"],
    ] as const) {
      const callback = () => new Response("text", { status: returned, headers });
      for (const handle of [callback, new Jobs().handleJob(welcome, callback).handle]) {
        const response = await pushHandler(handle, options)(request(job()));
        assert.deepEqual([response.status, response.headers.get(name)], [status, value]);
      }
      const result = await lambdaPushHandler(() => ({ statusCode: returned, headers }), options)(job());
      assert.deepEqual([result.statusCode, result.headers[name] ?? null], [status, value]);
    }
    const broken = new ReadableStream({ pull: (controller) => controller.error(new Error("the stream failed")) });
    assert.equal((await pushHandler(() => new Response(broken), options)(request())).status, 500);
    assert.equal((await pushHandler(() => ({ status: 404, statusCode: 404 }), options)(request())).status, 204);
  });

  it("logs the callback's errors by default", async (t) => {
    const logged = t.mock.method(console, "error", () => {}).mock;
    const failure = new Error("the mail server is down");
    for (const error of [retryAfter(1000), deferAck(1000), failure]) {
      await pushHandler(() => Promise.reject(error), { secret })(request());
    }
    await pushHandler(() => {}, { secret })(request({ method: "POST" }));
    assert.deepEqual(
      logged.calls.map((call) => call.arguments.at(-1)),
      [failure],
    );
  });

  it("can be created without a signing secret, for example at build time, but then fails every request", async (t) => {
    const logged = t.mock.method(console, "error", () => {}).mock;
    const response = await pushHandler(() => assert.fail(), { secret: undefined })(request());
    assert.match(`${response.status} ${await response.text()}`, /500 .*signing secret/);
    assert.equal(logged.callCount(), 1);
    assert.throws(() => nodePushHandler(() => {}, { secret: undefined }), /signing secret/);
  });

  it("passes the webhook ID to typed job handlers, so that they can detect duplicates", async () => {
    const ids: string[] = [];
    const jobs = new PushJobs().handleJob(welcome, ({ message }) => ids.push(message.push.id));
    await pushHandler(jobs.handle, { secret })(request(signed(new Date(), { body: '{"address":"ada"}', attributes: { kind: "welcome" } })));
    await jobs.do(welcome, { address: "ada" });
    assert.match(ids.join(" "), /^msg_1 msg_\w+$/);
  });

  it("rejects bad requests and secrets", async () => {
    const consumed = request();
    await consumed.json();
    for (const [bad, expected] of [
      [consumed, /500 .*already consumed/],
      [request({ ...signed(), body: "{}" }), /401 .*signing secret/],
      [request(signed(new Date(Date.now() - 600_000))), /401 .*clock/],
      [request(signed(new Date(Date.now() + 600_000))), /401 .*clock/],
      [request({ method: "POST" }), /401 .*missing/],
      [request({ ...signed(), body: " ".repeat(5 << 20) }), /413/],
      [request({}), /405/],
    ] as const) {
      const response = await pushHandler(() => {}, { secret, onError: () => {} })(bad);
      assert.match(`${response.status} ${await response.text()}`, expected);
    }
    for (const bad of [undefined, "", [], "whsec_"]) {
      assert.throws(() => new PushVerifier(bad), /signing secret/);
    }
  });

  it("verifies headers that are passed as a plain object, using any of its secrets", async () => {
    const { headers, body } = signed();
    const message = await new PushVerifier([`whsec_${"A".repeat(32)}`, secret]).verify(headers, body);
    assert.deepEqual([message.id, message.text(), message.push.id], [9007199254740993n, "héllo", "msg_1"]);
    await refused(message.nack(), "INVALID_FIELD");
  });

  it("handles Lambda events", async () => {
    const handler = lambdaPushHandler((message) => Promise.reject(permanent(message.text())), { secret });
    const { headers, body } = signed();
    for (const content of [{ body }, { body: Buffer.from(body).toString("base64"), isBase64Encoded: true }]) {
      const result = await handler({ headers, ...content });
      assert.deepEqual([result.statusCode, result.headers["Flotilla-No-Retry"], result.body], [422, "true", "héllo"]);
    }
    assert.equal((await handler({ headers: null, body: null })).statusCode, 401);
    assert.match((await handler({ headers, body: JSON.parse(body) })).body, /already consumed/);
  });

  it("works behind a body parser only if the parser keeps the raw body", async (t) => {
    const handler = nodePushHandler(() => {}, { secret });
    const url = await serve(t, async (request, response) => {
      await handler(Object.assign(request, { body: {}, [request.url?.slice(1) ?? ""]: await buffer(request) }), response);
    });
    assert.equal((await fetch(`${url}/body`, signed())).status, 204);
    assert.equal((await fetch(`${url}/rawBody`, signed())).status, 204);
    assert.match(await (await fetch(`${url}/discarded`, signed())).text(), /already consumed.*express.json/);
  });
});

describe("a push target", () => {
  it("receives requests that the standardwebhooks library can verify with either secret during a rotation", async (t) => {
    const requests: [string, Record<string, string>][] = [];
    const url = await serve(t, async (request, response) => {
      const body = await text(request);
      response.writeHead(requests.push([body, request.headers as Record<string, string>]) === 1 ? 500 : 200).end();
    });
    const first = await client.pushTargets.set("signed", { url, backoffMinMs: 100, secretHeaders: { Authorization: "Bearer a" } });
    const second = await client.pushTargets.rotateSecret("signed");
    await client.queue("signed").send("<héllo> \u2028🚢");
    await eventually(() => requests.length === 2);
    await client.queue("signed").send(Uint8Array.of(255, 0));
    await eventually(() => requests.length === 3);
    for (const key of [first ?? "", second]) {
      const envelopes = requests.map((request) => new Webhook(key).verify(...request) as Record<string, unknown>);
      assert.deepEqual(
        envelopes.map(({ attempt, encoding, body }) => `${attempt} ${encoding} ${body}`),
        ["1 utf-8 <héllo> \u2028🚢", "2 utf-8 <héllo> \u2028🚢", "1 base64 /wA="],
      );
    }
    const [id, retried, other] = requests.map(([, headers]) => headers["webhook-id"]);
    assert.ok(id === retried && id !== other);
    const [body, headers] = requests[2] ?? assert.fail();
    assert.throws(() => new Webhook(secret).verify(body, headers));
    assert.equal(headers.authorization, "Bearer a");
    assert.deepEqual([...(await new PushVerifier(second).verify(headers, body)).body], [255, 0]);
  });

  it("runs scheduled jobs, which can be acknowledged in a transaction during or after the request", async (t) => {
    const queue = client.queue("jobs");
    let deferred: Message | undefined;
    const jobs = new Jobs().handleJob(welcome, async ({ args, message }) => {
      if (args.address === "later") {
        deferred = message;
        throw deferAck(600_000);
      }
      await client.transaction({ do: [{ ack: message }] });
    });
    await client.pushTargets.set("jobs", { url: await serve(t, nodePushHandler(jobs.handle, { secret })), signingSecret: secret });
    assert.equal((await client.pushTargets.test("jobs")).outcome, "acknowledged");
    await client.schedules.putJob("hourly", welcome, { address: "later" }, { queue: "jobs", everyMs: 3_600_000 });
    await client.schedules.run("hourly");
    await eventually(async () => (await client.pushTargets.get("jobs")).attempts[0]?.outcome === "deferred");
    assert.equal(deferred?.push?.schedule, "hourly");
    await client.transaction({ do: [{ ack: queue.received(deferred.receipt) }] });
    await queue.sendJob(welcome, { address: "now" });
    await queue.send("{}", { attributes: { kind: "welcome" } });
    await eventually(async () => {
      const { ready, inFlight, delayed, dead, hasPushTarget } = await queue.get();
      return hasPushTarget && ready + inFlight + delayed === 0n && dead === 1n && (await client.pushTargets.get("jobs")).running === 0;
    });
    assert.match((await client.queue("jobs/dead").peek())[0]?.reason ?? "", /422.*invalid arguments/);
  });

  it("can be listed, paused and deleted", async (t) => {
    const targets = client.pushTargets;
    const url = await serve(t, () => {});
    const settings = {
      url,
      headers: { "X-Team": "a" },
      concurrency: 3,
      timeoutMs: 5000,
      retryPeriodMs: 9000,
      backoffMinMs: 200,
      backoffMaxMs: 300,
    };
    await targets.set("managed", settings);
    assert.equal(await targets.set("managed", settings), undefined);
    await refused(targets.set("managed", { url, ifVersion: 0n }), "VERSION_MISMATCH");
    await targets.pause("managed");
    const [listed] = await all(targets.list({ prefix: "man" }));
    assert.deepEqual([listed?.settings, listed?.state, listed?.pauseReason], [settings, "paused", "requested"]);
    await targets.resume("managed");
    assert.equal((await targets.get("managed")).state, "active");
    assert.equal(await targets.delete("managed"), true);
    await refused(targets.get("managed"), "PUSH_TARGET_NOT_FOUND");
  });
});
