import { timestampDate } from "@bufbuild/protobuf/wkt";
import type { CallOptions } from "./call.js";
import type {
  GroupLimits as GroupLimitsMessage,
  QueueGroup as QueueGroupMessage,
  QueuePause as QueuePauseMessage,
} from "./gen/flotilla/v1/queue_control_pb.js";

/** The pause of a queue, or of one of its groups. */
export interface QueuePause {
  /** Identifies this pause. It is never reused in the namespace. */
  readonly id: bigint;
  /** The person or API key that set the pause. */
  readonly by: string;
  /** The reason that was given, or an empty string. */
  readonly reason: string;
  /** When the pause was set. */
  readonly at: Date | undefined;
}

/** Options for `Queue.pause`. */
export interface PauseOptions extends CallOptions {
  /** Pauses only this message group. The empty group contains the messages that were sent without one. */
  readonly group?: string;
  /** A human-readable reason, up to 1 KiB. */
  readonly reason?: string;
}

/** The pause that is in effect after `Queue.pause`. */
export interface PauseResult extends QueuePause {
  /** Whether there was an earlier pause, which is then kept. */
  readonly alreadyPaused: boolean;
}

/** Options for `Queue.unpause`. */
export interface UnpauseOptions extends CallOptions {
  /** Ends the pause of this group instead of the pause of the queue. */
  readonly group?: string;
  /** Fails with `VERSION_MISMATCH` unless this is the ID of the current pause. */
  readonly ifPause?: bigint;
}

/** Overrides the queue's limits per group for one group. */
export interface GroupLimits {
  /** Replaces `QueueSettings.groupInFlightMax`. It is not available for FIFO queues. */
  readonly inFlightMax?: number;
  /** Replaces `QueueSettings.groupDeliveriesPerSecond`. */
  readonly deliveriesPerSecond?: number;
}

/** Options for `Queue.setGroupLimits`. */
export interface SetGroupLimitsOptions extends CallOptions {
  /** Fails with `VERSION_MISMATCH` unless the group has exactly these overrides. */
  readonly ifLimits?: GroupLimits;
}

/** The statistics, the pause and the limit overrides of one message group. */
export interface QueueGroup {
  /** The group's name. */
  readonly name: string;
  /** The number of messages that wait for a consumer. Delayed messages are not included. */
  readonly ready: bigint;
  /** The number of messages that were received but not yet acknowledged. */
  readonly inFlight: bigint;
  /** When the oldest waiting message became ready, or `undefined` if there is none. */
  readonly oldestAt: Date | undefined;
  /** Whether the FIFO group is stopped. See `Queue.resume`. */
  readonly stopped: boolean;
  /** Set if the group itself is paused. */
  readonly pause: QueuePause | undefined;
  /** The limits that the group overrides. */
  readonly limits: GroupLimits;
}

/** The result of `Queue.groups`. */
export interface GroupList {
  /** The groups, sorted by descending backlog. */
  readonly groups: readonly QueueGroup[];
  /** Whether the queue has more groups. */
  readonly more: boolean;
  /** Whether an omitted group may have a larger backlog than a listed one. The counts are always exact. */
  readonly approximate: boolean;
}

/** @internal */
export function queuePause(pause: QueuePauseMessage | undefined): QueuePause {
  const { id = 0n, by = "", reason = "", at } = pause ?? {};
  return { id, by, reason, at: at && timestampDate(at) };
}

/** @internal */
export function groupLimits(limits: GroupLimitsMessage | undefined): GroupLimits {
  const { inFlightMax, deliveriesPerSecond } = limits ?? {};
  return { ...(inFlightMax && { inFlightMax }), ...(deliveriesPerSecond && { deliveriesPerSecond }) };
}

/** @internal */
export function queueGroup(name: string, group: QueueGroupMessage | undefined): QueueGroup {
  const { ready = 0n, inFlight = 0n, oldestAt, stopped = false, pause, limits } = group ?? {};
  return {
    name,
    ready,
    inFlight,
    oldestAt: oldestAt && timestampDate(oldestAt),
    stopped,
    pause: pause && queuePause(pause),
    limits: groupLimits(limits),
  };
}
