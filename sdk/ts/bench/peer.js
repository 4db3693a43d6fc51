import { Queue, Worker } from "bullmq";
import { Etcd3 } from "etcd3";
import { Redis } from "ioredis";
import { rateLimit } from "./workloads.js";

/**
 * etcd3 against etcd, and BullMQ and ioredis against Redis.
 * @returns {import("./workloads.js").Side}
 */
export function peer() {
  const etcd = new Etcd3({ hosts: process.env.ETCD_URL, grpcOptions: { "grpc.max_receive_message_length": -1 } });
  const { hostname, port } = new URL(process.env.REDIS_URL);
  const connection = { host: hostname, port: Number(port) };
  const redis = new Redis({ ...connection, enableAutoPipelining: true });
  redis.defineCommand("takeToken", { numberOfKeys: 1, lua: process.env.BUCKET_LUA });
  return {
    get: (key) => etcd.get(key).buffer(),
    put: (key, value) => etcd.put(key).value(value).exec(),
    range: async (prefix) => (await etcd.getAll().prefix(prefix).exec()).kvs.map((kv) => kv.value),
    lock: async (name) => (await etcd.lock(name).acquire()).release(),
    async swap(key, value, revision) {
      const result = await etcd.if(key, "Mod", "==", revision).then(etcd.put(key).value(value)).commit();
      return result.succeeded ? Number(result.header.revision) : undefined;
    },
    async watch(key, changed) {
      const watcher = await etcd.watch().key(key).create();
      watcher.on("put", (kv) => changed(kv.value));
      return () => watcher.cancel();
    },
    check: async (name) => (await redis.takeToken(name, rateLimit.periodMs / rateLimit.rate, rateLimit.burst))[0] === 1,
    async queue(name) {
      const queue = new Queue(name, { connection });
      await queue.waitUntilReady();
      return {
        send: (body) => queue.add("job", body),
        sendAll: (bodies) => queue.addBulk(bodies.map((data) => ({ name: "job", data }))),
        work(concurrency, handler) {
          const worker = new Worker(name, async (job) => handler(job.data), { connection, concurrency });
          return () => worker.close();
        },
        length: () => queue.getJobCountByTypes("waiting", "active"),
        async remove() {
          await queue.obliterate();
          await queue.close();
        },
      };
    },
    close() {
      etcd.close();
      redis.disconnect();
    },
  };
}
