import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { type Job, Jobs, jobKind, newJob, permanent } from "@flotilla/client";
import { createMemoryClient } from "@flotilla/client/testing";
import { z } from "zod";
import { client } from "./node.js";
import { refused } from "./refused.js";

const welcome = jobKind("welcome", z.object({ address: z.string(), at: z.string().transform((text) => new Date(text)) }));
const resize = jobKind("resize", z.object({ width: z.number() }));

describe("jobs", () => {
  it("are dispatched by kind, with typed and validated arguments", async () => {
    for (const one of [client, createMemoryClient()]) {
      const queue = one.queue("jobs");
      await queue.sendJob(welcome, { address: "ada", at: "2026-01-01T00:00:00Z" });
      await queue.sendAll([await newJob(resize, { width: 7 }, { priority: 1, attributes: { from: "test" } })]);
      await one.transaction({ do: [{ send: "jobs", ...(await newJob(resize, { width: 8 })) }] });
      const done: unknown[] = [];
      const ended = new AbortController();
      const end = (entry: unknown) => {
        if (done.push(entry) === 3) {
          ended.abort();
        }
      };
      const jobs = new Jobs()
        .handleJob(welcome, ({ args }) => end([args.address, args.at.getUTCFullYear()]))
        .handleJob(resize, ({ args, message }: Job<{ width: number }>) => end([args.width, message.attributes["from"]]));
      await queue.consume(jobs.handle, { signal: ended.signal, concurrency: 1 });
      assert.deepEqual(done, [
        [7, "test"],
        ["ada", 2026],
        [8, undefined],
      ]);
    }
  });

  it("with invalid arguments are not sent", async () => {
    await refused(client.queue("wrong").sendJob(resize, { width: "7" as unknown as number }), "INVALID_FIELD");
    await assert.rejects(newJob(resize, { width: Number.NaN }), /cannot send a job of kind "resize": .*NaN in "width"/);
    assert.equal((await client.queue("wrong").get()).counts.sent, 0n);
  });

  it("are dead-lettered immediately on invalid arguments or a permanent failure", async () => {
    for (const one of [client, createMemoryClient()]) {
      const queue = one.queue("given-up");
      await queue.send("{}", { attributes: { kind: "resize" } });
      await queue.sendJob(resize, { width: -1 });
      const ended = new AbortController();
      const errors: unknown[] = [];
      const jobs = new Jobs().handleJob(resize, () => {
        throw permanent(new RangeError("a width is greater than 0"));
      });
      const onError = (error: unknown) => {
        if (errors.push(error) === 2) {
          ended.abort();
        }
      };
      await queue.consume(jobs.handle, { signal: ended.signal, concurrency: 1, onError });
      assert.ok(errors[1] instanceof RangeError);
      const letters = await one.queue("given-up/dead").peek();
      assert.deepEqual(
        letters.map(({ reason, deadFrom, deadDeliveries }) => [reason.split(":")[0], deadFrom, deadDeliveries]),
        [
          ['invalid arguments for a job of kind "resize"', "given-up", 1],
          ["a width is greater than 0", "given-up", 1],
        ],
      );
      const { dead, ready, inFlight, delayed } = await queue.get();
      assert.deepEqual([dead, ready, inFlight, delayed], [2n, 0n, 0n, 0n]);
    }
  });

  it("can be run directly with the Jobs.do method, even if the handler acknowledges in a transaction", async () => {
    using memory = createMemoryClient();
    for (const one of [client, memory]) {
      await one.tenant.createNamespaces(["results"]);
      for (const space of [one, one.namespace("results")]) {
        const jobs = new Jobs().handleJob(resize, async ({ args, message }) => {
          const ack = { ack: message };
          const { results } = await space.transaction({ do: [ack, { put: "result", value: String(args.width) }, { get: "result" }] });
          assert.deepEqual([results.length, results[0], results[2]?.entries?.[0]?.text()], [3, {}, "7"]);
          const inner = { if: [{ key: "result", exists: false }], else: [ack, { add: "sum", delta: 2 }] };
          const outer = await space.transaction({ do: [ack, { transaction: inner }] });
          assert.deepEqual(outer.results[1]?.transaction?.results, [{}, { sum: 2n }]);
          assert.deepEqual((await space.transaction({ do: [ack] })).results, [{}]);
        });
        await jobs.do(resize, { width: 7 });
        assert.equal((await space.kv.get("result"))?.text(), "7");
      }
    }
  });

  it("can be tested without a server", async () => {
    const widths: number[] = [];
    const jobs = new Jobs().handleJob(resize, async ({ args, message }) => {
      widths.push(args.width);
      if (args.width < 0) {
        throw new RangeError("a width is greater than 0");
      }
      await message.ack();
    });
    await jobs.do(resize, { width: 7 });
    assert.deepEqual(widths, [7]);
    await assert.rejects(jobs.do(resize, { width: -1 }), RangeError);
    await assert.rejects(jobs.do(welcome, { address: "ada", at: "" }), /no handler for job kind "welcome" \(registered kinds: resize\)/);
  });
});
