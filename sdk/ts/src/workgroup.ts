import { timestampDate } from "@bufbuild/protobuf/wkt";
import type { CallOptions } from "./call.js";
import type { Connection } from "./connection.js";
import { FlotillaError } from "./errors.js";
import {
  type GetWorkGroupResponse,
  type Worker,
  WorkGroupService,
  type WorkGroupSettings as WorkGroupSettingsMessage,
} from "./gen/flotilla/v1/workgroup_pb.js";
import { Membership, ttlMsDefault } from "./membership.js";
import type { Work, WorkOptions } from "./partition.js";
import { randomHex } from "./random.js";
import { durationOf, msOf } from "./time.js";

export interface WorkGroupSettings {
  /** The number of partitions, from 1 to 4,096. They are numbered from 0. */
  readonly partitions: number;
  /** How long a departed worker's partitions stay reserved for a worker with the same name. Default: 0. */
  readonly graceMs?: number;
  /**
   * How long a worker can go without progress before it loses its partitions. See `Partition.progress`. Default: no
   * limit.
   */
  readonly progressWithinMs?: number;
}

/** An assigned partition. */
export interface PartitionInfo {
  /** The partition number, starting at 0. */
  readonly number: number;
  /** The owner's fencing token, or 0 while the owner is away. */
  readonly token: bigint;
  /** Whether the owner has been asked to release the partition to another worker. */
  readonly releasing: boolean;
}

/** A worker and its partitions. */
export interface WorkerInfo {
  /** The worker's name. */
  readonly name: string;
  /** When the worker joined or left. */
  readonly since: Date | undefined;
  /** Whether the worker has left and its partitions are reserved for its return. */
  readonly away: boolean;
  /** Whether another process has joined with the same name and is waiting for this worker to stop. */
  readonly replaced: boolean;
  /** The numbers of its partitions. */
  readonly partitions: readonly number[];
  /** The details of its partitions. */
  readonly owned: readonly PartitionInfo[];
}

/** A work group and its number of workers. */
export interface WorkGroupInfo {
  /** The group's name. */
  readonly name: string;
  /** The group's settings. */
  readonly settings: WorkGroupSettings;
  /** The number of workers, excluding those that are away. */
  readonly workerCount: number;
}

/** A group with its workers. */
export interface WorkGroupDetails extends WorkGroupInfo {
  /** The workers, in the order in which they joined. */
  readonly workers: readonly WorkerInfo[];
  /** The unassigned partitions. */
  readonly free: readonly number[];
}

/**
 * The work groups of a namespace. A group divides work into numbered partitions, and each partition has one owner
 * at a time.
 */
export class WorkGroups {
  readonly #connection: Connection;
  readonly #namespace: string;

  /** @internal */
  constructor(connection: Connection, namespace: string) {
    this.#connection = connection;
    this.#namespace = namespace;
  }

  /**
   * Joins a group and calls `work` for each assigned partition, until `options.signal` aborts. When a partition is
   * reassigned, its signal aborts, and the new owner starts after `work` returns. If `work` throws, it is retried
   * after a delay, without affecting other partitions. An error marked with `permanent` stops all partitions, and
   * `run` throws it.
   */
  async run(group: string, work: Work, options: WorkOptions = {}): Promise<void> {
    const { ttlMs = ttlMsDefault, noticeMs = 0 } = options;
    if (noticeMs < 0 || noticeMs > ttlMs / 2) {
      const message = `noticeMs: must be between 0 and ${ttlMs / 2} (half of ttlMs)`;
      throw FlotillaError.of(message, { reason: "INVALID_FIELD", metadata: { field: "noticeMs" } });
    }
    const retryLoop = this.#connection.retryLoop();
    const worker = options.worker ?? randomHex(16);
    for (let token = 0n; !options.signal?.aborted;) {
      const membership = new Membership(this.#connection, this.#namespace, group, work, options, retryLoop);
      const again = await membership.serve(worker, token);
      if (!again) {
        return;
      }
      token = membership.token;
    }
  }

  /** Returns the workers and their partitions, or an empty list if the group does not exist. */
  async get(group: string, options: CallOptions = {}): Promise<WorkerInfo[]> {
    return (await this.#get(group, options)).workers.map(workerOf);
  }

  /** Returns a group's settings, workers and unassigned partitions, or `undefined` if it does not exist. */
  async info(group: string, options: CallOptions = {}): Promise<WorkGroupDetails | undefined> {
    const { settings, workers, free } = await this.#get(group, options);
    if (settings === undefined) {
      return undefined;
    }
    const workerCount = workers.filter(({ away }) => !away).length;
    return { name: group, settings: settingsOf(settings), workerCount, workers: workers.map(workerOf), free };
  }

  #get(group: string, options: CallOptions): Promise<GetWorkGroupResponse> {
    return this.#connection.unary(WorkGroupService.method.getWorkGroup, { namespace: this.#namespace, name: group }, options);
  }

  /** Lists the groups, sorted by name. */
  async *list(
    options: CallOptions & {
      /** Lists only names with this prefix. Default: all names. */
      readonly prefix?: string;
    } = {},
  ): AsyncGenerator<WorkGroupInfo, void, undefined> {
    for (let after = ""; ;) {
      const request = { namespace: this.#namespace, prefix: options.prefix ?? "", after };
      const page = await this.#connection.unary(WorkGroupService.method.listWorkGroups, request, options);
      for (const { name, settings, workers } of page.groups) {
        yield { name, settings: settingsOf(settings), workerCount: workers };
        after = name;
      }
      if (!page.more) {
        return;
      }
    }
  }

  /** Creates a group, or replaces all its settings. */
  async set(group: string, settings: WorkGroupSettings, options: CallOptions = {}): Promise<void> {
    const { partitions, graceMs, progressWithinMs } = settings;
    const message = {
      partitions,
      ...(graceMs !== undefined && { grace: durationOf(graceMs) }),
      ...(progressWithinMs !== undefined && { progressWithin: durationOf(progressWithinMs) }),
    };
    const request = { namespace: this.#namespace, requestId: this.#connection.requestId(), name: group, settings: message };
    await this.#connection.unary(WorkGroupService.method.setWorkGroup, request, options);
  }

  /** Deletes a group. Its workers lose their partitions immediately. Returns whether the group existed. */
  async delete(group: string, options: CallOptions = {}): Promise<boolean> {
    const request = { namespace: this.#namespace, requestId: this.#connection.requestId(), name: group };
    return (await this.#connection.unary(WorkGroupService.method.deleteWorkGroup, request, options)).deleted;
  }
}

function settingsOf(settings: WorkGroupSettingsMessage | undefined): WorkGroupSettings {
  const { partitions = 0, grace, progressWithin } = settings ?? {};
  return { partitions, ...(grace && { graceMs: msOf(grace) }), ...(progressWithin && { progressWithinMs: msOf(progressWithin) }) };
}

function workerOf({ name, since, away, replaced, partitions }: Worker): WorkerInfo {
  const owned = partitions.map(({ number, token, release }) => ({ number, token, releasing: release }));
  return { name, since: since && timestampDate(since), away, replaced, partitions: partitions.map(({ number }) => number), owned };
}
