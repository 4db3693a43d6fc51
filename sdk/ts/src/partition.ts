import type { Fence } from "./kv-options.js";

/** A partition that this worker owns. */
export interface Partition {
  /** The partition number, starting at 0. */
  readonly number: number;
  /** Pass this to writes. The server rejects them once another worker owns the partition. */
  readonly fence: Fence;
  /** The name of the work group. */
  readonly group: string;
  /** The token of this worker's membership in the group. */
  readonly worker: bigint;
  /** Reports progress. Required if the group has `progressWithinMs`. */
  progress(): void;
}

export type Work = (partition: Partition, signal: AbortSignal) => unknown;

export interface WorkOptions {
  /** Stops the worker. `run` returns once all handlers have returned. */
  readonly signal?: AbortSignal;
  /** The number of partitions. If set, the group is created when it does not exist. Default: the group's current number. */
  readonly partitions?: number;
  /**
   * The worker's name. A worker that rejoins with the same name within the group's grace period gets its partitions
   * back.
   */
  readonly worker?: string;
  /** How long after the last heartbeat the worker's partitions are reassigned. Default: 15 s. */
  readonly ttlMs?: number;
  /** How long before the TTL expires the handlers are aborted. At most half of `ttlMs`. Default: a third of `ttlMs`. */
  readonly noticeMs?: number;
  /** Leaves the group permanently when the signal aborts, so that partitions are reassigned without a grace period. */
  readonly forGood?: boolean;
  /**
   * The delay before a failed partition is retried, given its consecutive failures. Default: about one second,
   * doubling up to 5 minutes.
   */
  readonly backoffMs?: (failures: number) => number;
  /** Called each time a partition's handler throws. Default: `console.error`. */
  readonly onError?: (error: unknown, partition: Partition) => void;
}
