import type { MessageInitShape } from "@bufbuild/protobuf";
import { timestampDate } from "@bufbuild/protobuf/wkt";
import type { CallOptions, Connection } from "./connection.js";
import { invalid } from "./errors.js";
import {
  type Queue as QueueMessage,
  QueueService,
  type QueueSettings as QueueSettingsMessage,
  type QueueSettingsSchema,
} from "./gen/flotilla/v1/queue_pb.js";
import { durationOf, msOf } from "./time.js";

export interface QueueSettings {
  /** How long a message is kept from others once it was received. Default: 30 s. */
  readonly visibilityMs?: number;
  /** After how many deliveries a message is dead. Default: never. */
  readonly deliveriesMax?: number;
  /** Where dead messages go. */
  readonly deadLetterQueue?: string;
  /** How long a message is kept. Default: for good. */
  readonly retentionMs?: number;
  /** How long every message is delayed. */
  readonly delayMs?: number;
  /** How many messages there may be. Default: the tenant's limit. */
  readonly messagesMax?: bigint;
  /** For how long messages with the same `dedupId` are one. Default: 5 minutes. */
  readonly dedupWindowMs?: number;
  /** The messages of each group come one by one, in their order. */
  readonly fifo?: boolean;
  /** A group stops at a message that is dead, until it is resumed. It takes `fifo`. */
  readonly stops?: boolean;
  /** How many messages are under way at a time, over all workers. Default: any number. */
  readonly inFlightMax?: number;
  /** How many messages are delivered a second, over all workers; 0.5 is one every two seconds. Default: any number. */
  readonly deliveriesPerSecond?: number;
  /** How many messages of each group are under way at a time. Default: any number. */
  readonly groupInFlightMax?: number;
  /** How many messages of each group are delivered a second. Default: any number. */
  readonly groupDeliveriesPerSecond?: number;
}

/** What has happened to the messages of a queue. */
export interface QueueCounts {
  /** How many were sent. */
  readonly sent: bigint;
  /** Each delivery counts. */
  readonly delivered: bigint;
  /** How many were acknowledged. */
  readonly acked: bigint;
  /** Given back, or not acknowledged in time. */
  readonly returned: bigint;
  /** That became dead letters. */
  readonly dead: bigint;
  /** Removed because they were there for too long. */
  readonly expired: bigint;
  /** Removed by their numbers. */
  readonly canceled: bigint;
}

/** How a queue is, and how many messages are in it. */
export interface QueueInfo {
  /** The queue's name. */
  readonly name: string;
  /** Messages that wait to be received. */
  readonly ready: bigint;
  /** Messages that somebody has. */
  readonly inFlight: bigint;
  /** Messages whose time has not come. */
  readonly delayed: bigint;
  /** Messages in its queue of dead letters. */
  readonly dead: bigint;
  /** Groups that have stopped at a message: see `Queue.resume`. */
  readonly stopped: bigint;
  /** Nobody receives a message for now, because of the limits in the settings. */
  readonly atLimit: boolean;
  /** When the oldest message was sent that waits; `undefined` if none does. */
  readonly oldestAt: Date | undefined;
  /** What has happened to its messages so far. */
  readonly counts: QueueCounts;
  /** What was set, for `Queue.set` with a change. */
  readonly settings: QueueSettings;
}

/** queueSettings is settings as requests have them. */
export function queueSettings(settings: QueueSettings): MessageInitShape<typeof QueueSettingsSchema> {
  checkLimits(settings);
  const { visibilityMs, retentionMs, delayMs, dedupWindowMs, ...rest } = settings;
  return {
    ...rest,
    ...(visibilityMs !== undefined && { visibility: durationOf(visibilityMs) }),
    ...(retentionMs !== undefined && { retention: durationOf(retentionMs) }),
    ...(delayMs !== undefined && { delay: durationOf(delayMs) }),
    ...(dedupWindowMs !== undefined && { dedupWindow: durationOf(dedupWindowMs) }),
  };
}

/** checkLimits refuses limits that are below zero, or that no request can carry. The server checks the rest. */
function checkLimits(settings: QueueSettings): void {
  const check = (name: keyof QueueSettings, fits: (value: number) => boolean, range: string) => {
    const value = Number(settings[name] ?? 0);
    if (!(value >= 0 && fits(value))) {
      throw invalid(`is ${settings[name]}, and must be ${range}`, name);
    }
  };
  const whole = (bits: number) => (value: number) => Number.isInteger(value) && value <= 2 ** bits - 1;
  check("deliveriesMax", whole(32), "a whole number from 1 to 1000, or 0 for no limit");
  check("messagesMax", whole(64), "a whole number from 1 up, or 0 for the tenant's limit");
  for (const name of ["inFlightMax", "groupInFlightMax"] as const) {
    check(name, whole(32), "a whole number from 1 to 1000000, or 0 for no limit");
  }
  for (const name of ["deliveriesPerSecond", "groupDeliveriesPerSecond"] as const) {
    check(name, Number.isFinite, "from 0.0000116 (one a day) to 100000, or 0 for no limit");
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
    atLimit,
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
  for (let after = ""; ; ) {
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
