import type { MessageInitShape } from "@bufbuild/protobuf";
import { timestampDate } from "@bufbuild/protobuf/wkt";
import type { CallOptions } from "./call.js";
import type { Connection } from "./connection.js";
import { invalid } from "./errors.js";
import {
  type Queue as QueueMessage,
  QueueService,
  type QueueSettings as QueueSettingsMessage,
  type QueueSettingsSchema,
} from "./gen/flotilla/v1/queue_pb.js";
import { type QueuePause, queuePause } from "./queue-control.js";
import { durationOf, msOf } from "./time.js";

export interface QueueSettings {
  /** The visibility timeout: how long a received message is hidden from other consumers. Default: 30 s. */
  readonly visibilityMs?: number;
  /** The number of deliveries after which a message goes to the dead-letter queue. Default: no limit. */
  readonly deliveriesMax?: number;
  /** The name of the dead-letter queue. */
  readonly deadLetterQueue?: string;
  /** How long an unacknowledged message is retained. Default: forever. */
  readonly retentionMs?: number;
  /** The delivery delay for new messages. */
  readonly delayMs?: number;
  /** The maximum number of messages in the queue. Default: the tenant's limit. */
  readonly messagesMax?: bigint;
  /** How long messages with the same `dedupId` are deduplicated. Default: 5 minutes. */
  readonly dedupWindowMs?: number;
  /** Delivers each group's messages in order, one at a time. */
  readonly fifo?: boolean;
  /** Stops a group when a message reaches `deliveriesMax`, until the group is resumed. Requires `fifo`. */
  readonly stops?: boolean;
  /** The maximum number of messages in flight, across all consumers. Default: no limit. */
  readonly inFlightMax?: number;
  /**
   * The maximum delivery rate across all consumers. For example, 0.5 is one message every two seconds. Default: no
   * limit.
   */
  readonly deliveriesPerSecond?: number;
  /** The maximum number of messages in flight per group. Default: no limit. */
  readonly groupInFlightMax?: number;
  /** The maximum delivery rate per group. Default: no limit. */
  readonly groupDeliveriesPerSecond?: number;
  /** Tracks new messages as jobs, and keeps a finished job for this long, from 1 minute to 30 days. See `Queue.job`. */
  readonly jobRetentionMs?: number;
  /**
   * The time limit per attempt, from 1 second to 7 days. A longer attempt fails, and `Queue.consume` aborts its
   * handler's signal. Default: no limit.
   */
  readonly attemptTimeoutMs?: number;
}

/** The cumulative message counts of a queue. */
export interface QueueCounts {
  /** Messages sent. */
  readonly sent: bigint;
  /** Deliveries, including redeliveries. */
  readonly delivered: bigint;
  /** Messages acknowledged. */
  readonly acked: bigint;
  /** Deliveries that were nacked or timed out. */
  readonly returned: bigint;
  /** Messages moved to the dead-letter queue. */
  readonly dead: bigint;
  /** Messages deleted at the end of the retention period. */
  readonly expired: bigint;
  /** Messages canceled by ID. */
  readonly canceled: bigint;
}

/** A queue's settings and message counts. */
export interface QueueInfo {
  /** The queue's name. */
  readonly name: string;
  /** The number of messages that are ready for delivery. */
  readonly ready: bigint;
  /** The number of messages that were received but not yet acknowledged. */
  readonly inFlight: bigint;
  /** The number of delayed messages. */
  readonly delayed: bigint;
  /** The number of messages in the dead-letter queue. */
  readonly dead: bigint;
  /** The number of stopped groups. See `Queue.resume`. */
  readonly stopped: bigint;
  /** Set if the whole queue is paused. See `Queue.pause`. */
  readonly pause: QueuePause | undefined;
  /** The number of paused groups. See `Queue.overriddenGroups`. */
  readonly pausedGroups: bigint;
  /** Whether a concurrency or rate limit currently prevents deliveries. */
  readonly atLimit: boolean;
  /** Whether the queue has a push target. See `PushTargets`. */
  readonly hasPushTarget: boolean;
  /** When the oldest waiting message became ready, or `undefined` if there is none. */
  readonly oldestAt: Date | undefined;
  /** The cumulative message counts of a queue. */
  readonly counts: QueueCounts;
  /** The current settings. To change them, use `Queue.update`. */
  readonly settings: QueueSettings;
}

/** Converts settings to their protobuf form. */
export function queueSettings(settings: QueueSettings): MessageInitShape<typeof QueueSettingsSchema> {
  checkLimits(settings);
  const { visibilityMs, retentionMs, delayMs, dedupWindowMs, jobRetentionMs, attemptTimeoutMs, ...rest } = settings;
  return {
    ...rest,
    ...(visibilityMs !== undefined && { visibility: durationOf(visibilityMs) }),
    ...(retentionMs !== undefined && { retention: durationOf(retentionMs) }),
    ...(delayMs !== undefined && { delay: durationOf(delayMs) }),
    ...(dedupWindowMs !== undefined && { dedupWindow: durationOf(dedupWindowMs) }),
    ...(jobRetentionMs !== undefined && { jobRetention: durationOf(jobRetentionMs) }),
    ...(attemptTimeoutMs !== undefined && attemptTimeoutMs !== 0 && { attemptTimeout: durationOf(attemptTimeoutMs) }),
  };
}

/** @internal Rejects limits that are negative or cannot be encoded. The server validates the rest. */
export function checkLimits(settings: QueueSettings): void {
  const check = (name: keyof QueueSettings, fits: (value: number) => boolean, range: string) => {
    const value = Number(settings[name] ?? 0);
    if (!(value >= 0 && fits(value))) {
      throw invalid(`must be ${range} (got ${settings[name]})`, name);
    }
  };
  const whole = (bits: number) => (value: number) => Number.isInteger(value) && value <= 2 ** bits - 1;
  check("deliveriesMax", whole(32), "a whole number from 1 to 1000, or 0 for no limit");
  check("messagesMax", whole(64), "a positive whole number, or 0 for the tenant's limit");
  for (const name of ["inFlightMax", "groupInFlightMax"] as const) {
    check(name, whole(32), "a whole number from 1 to 1000000, or 0 for no limit");
  }
  for (const name of ["deliveriesPerSecond", "groupDeliveriesPerSecond"] as const) {
    check(name, Number.isFinite, "from 0.0000116 (one per day) to 100000, or 0 for no limit");
  }
}

function settingsOf(found: QueueSettingsMessage | undefined): QueueSettings {
  if (found === undefined) {
    return {};
  }
  const { visibility, deliveriesMax, deadLetterQueue, retention, delay, messagesMax, dedupWindow, fifo, stops } = found;
  const { inFlightMax, deliveriesPerSecond, groupInFlightMax, groupDeliveriesPerSecond } = found;
  return {
    ...(visibility && { visibilityMs: msOf(visibility) }),
    ...(deliveriesMax && { deliveriesMax }),
    ...(deadLetterQueue && { deadLetterQueue }),
    ...(retention && { retentionMs: msOf(retention) }),
    ...(delay && { delayMs: msOf(delay) }),
    ...(messagesMax && { messagesMax }),
    ...(dedupWindow && { dedupWindowMs: msOf(dedupWindow) }),
    ...(found.jobRetention && { jobRetentionMs: msOf(found.jobRetention) }),
    ...(found.attemptTimeout && { attemptTimeoutMs: msOf(found.attemptTimeout) }),
    ...(fifo && { fifo }),
    ...(stops && { stops }),
    ...(inFlightMax && { inFlightMax }),
    ...(deliveriesPerSecond && { deliveriesPerSecond }),
    ...(groupInFlightMax && { groupInFlightMax }),
    ...(groupDeliveriesPerSecond && { groupDeliveriesPerSecond }),
  };
}

export function queueInfo(name: string, queue: QueueMessage | undefined): QueueInfo {
  const { ready = 0n, inFlight = 0n, delayed = 0n, dead = 0n, stopped = 0n, atLimit = false, oldestAt, counts, settings } = queue ?? {};
  return {
    name,
    ready,
    inFlight,
    delayed,
    dead,
    stopped,
    pause: queue?.pause && queuePause(queue.pause),
    pausedGroups: queue?.pausedGroups ?? 0n,
    atLimit,
    hasPushTarget: queue?.hasPushTarget ?? false,
    oldestAt: oldestAt && timestampDate(oldestAt),
    counts: {
      sent: counts?.sent ?? 0n,
      delivered: counts?.delivered ?? 0n,
      acked: counts?.acked ?? 0n,
      returned: counts?.returned ?? 0n,
      dead: counts?.dead ?? 0n,
      expired: counts?.expired ?? 0n,
      canceled: counts?.canceled ?? 0n,
    },
    settings: settingsOf(settings),
  };
}

/** @internal */
export async function* listQueues(
  connection: Connection,
  namespace: string,
  options: CallOptions & { readonly prefix?: string },
): AsyncGenerator<QueueInfo, void, undefined> {
  for (let after = ""; ;) {
    const page = await connection.unary(QueueService.method.listQueues, { namespace, prefix: options.prefix ?? "", after }, options);
    for (const queue of page.queues) {
      yield queueInfo(queue.name, queue);
      after = queue.name;
    }
    if (!page.more) {
      return;
    }
  }
}
