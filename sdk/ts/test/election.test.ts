import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { LostError } from "@flotilla/client";
import { createMemoryClient } from "@flotilla/client/testing";
import { client, node } from "./node.js";
import { Relay } from "./relay.js";
import { shortTtlMs } from "./timing.js";

describe("an election", () => {
  it("reports the leader to all observers", async () => {
    assert.equal(await client.elections.leader("scheduler"), undefined);
    const seen: (string | undefined)[] = [];
    const observer = client.elections.observe("scheduler");
    seen.push((await observer.next()).value?.text);
    const leadership = await client.elections.campaign("scheduler", "a");
    seen.push((await observer.next()).value?.text);
    await leadership.proclaim("a, port 8080");
    seen.push((await observer.next()).value?.text);
    await leadership.release();
    seen.push((await observer.next()).value?.text);
    await observer.return();
    assert.deepEqual(seen, [undefined, "a", "a, port 8080", undefined]);
    await assert.rejects(leadership.proclaim("still me"), LostError);
  });

  it("lets the leader resign in a transaction", async () => {
    using memory = createMemoryClient();
    for (const one of [client, memory]) {
      const leadership = await one.elections.campaign("last-write", "a");
      await one.transaction({ do: [{ release: leadership }] });
      assert.equal(await one.elections.leader("last-write"), undefined);
      assert.equal(leadership.lost, undefined);
    }
  });

  it("fails over when the leader is disconnected, and later re-elects the old leader", async () => {
    const relay = await Relay.start(node.url);
    const far = node.client(relay.url);
    let terms = 0;
    let begin = () => {};
    const begun = new Promise<void>((resolve) => {
      begin = resolve;
    });
    const work = far.elections.lead(
      "worker",
      "far",
      async (leadership) => {
        if (++terms === 1) {
          begin();
          relay.lead("http://127.0.0.1:1");
          relay.cut();
          await new Promise((resolve) => leadership.signal.addEventListener("abort", resolve, { once: true }));
          return "cut off";
        }
        return "done";
      },
      { ttlMs: shortTtlMs },
    );
    await begun;
    const next = await client.elections.campaign("worker", "near");
    assert.equal((await client.elections.leader("worker"))?.text, "near");
    relay.lead(node.url);
    await next.release();
    assert.equal(await work, "done");
    assert.equal(terms, 2);
    far.close();
    await relay.stop();
  });
});
