import { Queue, Worker } from "bullmq";
import { Etcd3 } from "etcd3";

/**
 * etcd3 against etcd, and BullMQ against Redis.
 * @returns {import("./workloads.js").Side}
 */
export function peer() {
  const etcd = new Etcd3({ hosts: process.env.ETCD_URL, grpcOptions: { "grpc.max_receive_message_length": -1 } });
  const { hostname, port } = new URL(process.env.REDIS_URL);
  const connection = { host: hostname, port: Number(port) };
  return {
    get: (key) => etcd.get(key).buffer(),
    put: (key, value) => etcd.put(key).value(value).exec(),
    range: async (prefix) => (await etcd.getAll().prefix(prefix).exec()).kvs.map((kv) => kv.value),
    lock: async (name) => (await etcd.lock(name).acquire()).release(),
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
    close: () => etcd.close(),
  };
}
