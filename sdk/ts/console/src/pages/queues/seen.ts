// The sample histories of viewed queues. They are kept across navigation.
import type { Queue } from "#sdk/gen/flotilla/v1/queue_pb.js";
import { namespace } from "../../access.js";
import { extended, type History } from "./history.js";

export interface Seen {
  readonly queue: Queue;
  readonly history: History;
}

/** Beyond this limit, the least recently viewed queue is evicted. */
const queuesMax = 250;
/** A longer interval between samples counts as a gap. */
const lateMs = 2000;

const kept = new Map<string, { history: History; dueAt: number }>();

/** pauseAfter returns the delay until the next poll. To find a queue's oldest message, a node reads the heads of up to 100 groups. */
export function pauseAfter(queues: readonly Queue[]): number {
  return Math.max(
    1000,
    queues.reduce((ms, { ready }) => ms + 10 + Math.min(100, Number(ready)), 500),
  );
}

/** record adds the statistics from one response to the histories. */
export function record(queues: readonly Queue[]): Seen[] {
  const at = Date.now();
  const dueAt = at + pauseAfter(queues) + lateMs;
  const seen = queues.map((queue) => {
    const key = `${namespace.value} ${queue.name}`;
    const before = kept.get(key);
    const { sent = 0n, delivered = 0n, acked = 0n, returned = 0n, dead = 0n, expired = 0n, canceled = 0n } = queue.counts ?? {};
    const history = extended(before?.history ?? [], {
      at,
      waiting: Number(queue.ready),
      inFlight: Number(queue.inFlight),
      delayed: Number(queue.delayed),
      sent: Number(sent),
      delivered: Number(delivered),
      acked: Number(acked),
      returned: Number(returned),
      left: Number(acked + dead + expired + canceled),
      afterGap: before !== undefined && at > before.dueAt,
    });
    kept.delete(key);
    kept.set(key, { history, dueAt });
    return { queue, history };
  });
  for (const key of [...kept.keys()].slice(0, -queuesMax)) {
    kept.delete(key);
  }
  return seen;
}
