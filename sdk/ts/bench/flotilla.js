import { createClient } from "../dist/index.js";
import { rateLimit } from "./workloads.js";

/**
 * The SDK against Flotilla.
 * @returns {import("./workloads.js").Side}
 */
export function flotilla() {
  const client = createClient({ url: process.env.FLOTILLA_API_URL, apiKey: process.env.FLOTILLA_API_KEY });
  const limiter = client.rateLimiter(rateLimit);
  return {
    get: async (key) => (await client.kv.get(key))?.value,
    put: (key, value) => client.kv.put(key, value),
    range: (prefix) => Array.fromAsync(client.kv.range({ prefix }), (entry) => entry.value),
    lock: async (name) => (await client.locks.acquire(name)).release(),
    async swap(key, value, revision) {
      const result = await client.transaction({ if: [{ key, revision: BigInt(revision) }], do: [{ put: key, value }] });
      return result.succeeded ? Number(result.revision) : undefined;
    },
    async watch(key, changed) {
      const stop = new AbortController();
      const began = Promise.withResolvers();
      const watching = (async () => {
        for await (const change of client.kv.watch(key, { signal: stop.signal, began: began.resolve })) {
          changed(change.entry.value);
        }
      })();
      await Promise.race([began.promise, watching]);
      return () => {
        stop.abort();
        return watching;
      };
    },
    check: async (name) => (await limiter.check(name)).allowed,
    async queue(name) {
      const queue = client.queue(name);
      await queue.set({ jobRetentionMs: 3_600_000 });
      return {
        send: (body) => queue.send(body),
        sendAll: (bodies) => queue.sendAll(bodies),
        work(concurrency, handler) {
          const stop = new AbortController();
          const consuming = queue.consume((message) => handler(message.text()), { concurrency, signal: stop.signal });
          return () => {
            stop.abort();
            return consuming;
          };
        },
        async length() {
          const { ready, inFlight } = await queue.get();
          return Number(ready + inFlight);
        },
        remove: () => queue.purge({ remove: true }),
      };
    },
    close: () => client.close(),
  };
}
