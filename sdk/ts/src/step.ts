import type { MessageInitShape } from "@bufbuild/protobuf";
import { type Data, encode, type Keys, keyRange } from "./bytes.js";
import type { Claim } from "./claim.js";
import { type DocumentOptions, documentRequest } from "./config-version.js";
import { FlotillaError } from "./errors.js";
import type { TxnOperationSchema } from "./gen/flotilla/v1/kv_pb.js";
import { type InstanceOptions, instanceMessage } from "./instance.js";
import { type Condition, conditions, type Fence, type RangeQuery, rangeRequest } from "./kv-options.js";
import { keyFields } from "./kv-ttl.js";
import { type Delivery, type MessageOptions, newMessage } from "./message.js";
import type { Partition } from "./partition.js";
import { type UniqueOptions, unique } from "./queue-unique.js";
import type { RateLimitCondition } from "./rate-limit.js";
import { type ScheduleOptions, scheduleMessage } from "./schedule-info.js";

/** A condition on a key, or on every key in a range. */
export type If = {
  /** The comparison operator. Default: `=`. */
  readonly is?: "=" | "!=" | "<" | ">";
} & (
  | {
      /** The key to compare. */
      readonly key: Data;
      readonly keys?: never;
    }
  | {
      /** The keys to compare. The condition must be true for all of them. */
      readonly keys: Keys;
      readonly key?: never;
    }
) &
  (
    | {
        /** Whether the key exists. */
        readonly exists: boolean;
      }
    | {
        /** The value, compared in byte order. The condition is false if the key does not exist. */
        readonly value: Data;
      }
    | {
        /**
         * The value as an integer, as `add` stores it. A missing key counts as 0. Any other value fails the transaction
         * with `NOT_A_NUMBER`.
         */
        readonly number: number | bigint;
      }
    | {
        /** The revision of the last write, or 0 if the key does not exist. */
        readonly revision: bigint;
      }
    | {
        /** The number of writes to the key, or 0 if it does not exist. */
        readonly version: bigint;
      }
    | {
        /** The revision at which the key was created, or 0 if it does not exist. */
        readonly createRevision: bigint;
      }
    | {
        /** The ID of the key's lease, or 0 for none. */
        readonly lease: bigint;
      }
  );

export interface Transaction {
  /** The conditions that choose between `do` and `else`. */
  readonly if?: readonly (If | RateLimitCondition)[];
  /** The steps to run if all conditions are true. */
  readonly do?: readonly Step[];
  /** The steps to run if any condition is false. */
  readonly else?: readonly Step[];
  /** Rejects the request unless this lock is still held. */
  readonly fence?: Fence;
  /** An idempotency key. If your application retries with the same ID, the request is applied only once. */
  readonly requestId?: string;
}

/** @inline */
interface Previous {
  /** Returns the entries that were replaced or deleted. See `StepResult.previous`. */
  readonly previous?: boolean;
}

/** One step of a transaction. */
export type Step =
  | {
      /** Reads a key. */
      readonly get: Data;
    }
  | ({
      /** Reads a range, without pagination. */
      readonly range: Keys;
      /** The revision to read at. Default: the newest. */
      readonly revision?: bigint;
    } & RangeQuery)
  | ({
      /** Writes a key. */
      readonly put: Data;
      /** The new value. */
      readonly value: Data;
      /** Attaches the key to this lease. */
      readonly lease?: bigint;
      /** Keeps the key's lease, or its TTL and deadline. */
      readonly keepLease?: boolean;
      /** Deletes the key after this time, rounded up to whole seconds. */
      readonly ttlMs?: number;
    } & Condition &
      Previous)
  | ({
      /** Adds to the integer that this key stores as text. */
      readonly add: Data;
      /** The amount to add, which can be negative. */
      readonly delta: number | bigint;
      /**
       * If this creates the key, deletes it after this time, rounded up to whole seconds. An existing key keeps its
       * expiry time.
       */
      readonly ttlMs?: number;
    } & Condition)
  | {
      /** Attaches this key to a lease, or detaches it if `lease` is `undefined`. */
      readonly setLease: Data;
      /** The lease ID. */
      readonly lease: bigint | undefined;
    }
  | ({
      /** Deletes keys. Conditions require a single key. */
      readonly delete: Keys;
    } & Condition &
      Previous)
  | ({
      /** The queue to send to. */
      readonly send: string;
      /** The message body. */
      readonly body: Data;
    } & MessageOptions &
      UniqueOptions)
  | {
      /** Acknowledges a message, with the result from `setResult`. The transaction is rejected if the receipt is stale. */
      readonly ack: Delivery;
      /** The name of the queue. Default: the message's queue. */
      readonly queue?: string;
    }
  | {
      /** Releases a lock or leadership. Pass a fence to release a lock that another process holds. */
      readonly release: Claim | Fence;
    }
  | {
      /** Releases a partition. Its handler must not do any more work afterwards. */
      readonly releasePartition: Partition;
    }
  | ({
      /** The document to publish. */
      readonly publish: string;
      /** The document's content. */
      readonly body: Data;
    } & DocumentOptions)
  | {
      /** Registers an instance with a lease. The instance must have an `id`. */
      readonly register: InstanceOptions;
      /** The lease ID. */
      readonly lease: bigint;
    }
  | {
      /** The service of the instance to remove. */
      readonly deregister: string;
      /** The instance ID. */
      readonly id: string;
    }
  | ({
      /** The name of the schedule to create or update. */
      readonly schedule: string;
    } & ScheduleOptions)
  | {
      /** The name of the schedule to remove. */
      readonly unschedule: string;
    }
  | {
      /** Runs a nested transaction. */
      readonly transaction: Omit<Transaction, "requestId">;
    };

type OperationInit = NonNullable<MessageInitShape<typeof TxnOperationSchema>["operation"]>;

/** Converts a step to its protobuf form. `inner` converts nested transactions. */
export function operationOf(step: Step, namespace: string, inner: (transaction: Transaction) => OperationInit): OperationInit {
  if ("get" in step) {
    return { case: "get", value: { key: encode(step.get) } };
  }
  if ("range" in step) {
    return { case: "range", value: { ...rangeRequest(step.range, step), revision: step.revision ?? 0n } };
  }
  if ("put" in step) {
    const { put, value, lease = 0n, keepLease = false, previous = false } = step;
    const write = { ...keyFields(put, step.ttlMs), value: encode(value), lease, ignoreLease: keepLease, prevKv: previous };
    return { case: "put", value: { ...write, ...conditions(step) } };
  }
  if ("add" in step) {
    return { case: "add", value: { ...keyFields(step.add, step.ttlMs), delta: BigInt(step.delta), ...conditions(step) } };
  }
  if ("setLease" in step) {
    return { case: "put", value: { key: encode(step.setLease), lease: step.lease ?? 0n, ignoreValue: true } };
  }
  if ("delete" in step) {
    const keys = step.delete;
    const one = typeof keys === "string" || keys instanceof Uint8Array;
    const target = one ? ({ case: "key", value: encode(keys) } as const) : ({ case: "range", value: keyRange(keys) } as const);
    return { case: "delete", value: { target, prevKv: step.previous ?? false, ...conditions(step) } };
  }
  if ("send" in step) {
    return { case: "sendMessages", value: { queue: step.send, messages: [{ ...newMessage(step.body, step), ...unique(step) }] } };
  }
  if ("ack" in step) {
    ofNamespace(step.ack.namespace, namespace);
    const { queue, receipt, result } = step.ack;
    return { case: "ackMessages", value: { queue: step.queue ?? queue, receipts: [receipt], results: result?.length ? [result] : [] } };
  }
  if ("release" in step) {
    const { release } = step;
    if ("lock" in release) {
      return { case: "releaseLock", value: { name: release.lock, token: release.token } };
    }
    ofNamespace(release.namespace, namespace);
    return { case: "releaseLock", value: { name: release.name, token: release.token } };
  }
  if ("releasePartition" in step) {
    const { group, worker, fence } = step.releasePartition;
    return { case: "releasePartitions", value: { name: group, token: worker, partitionTokens: [fence.token] } };
  }
  if ("publish" in step) {
    return { case: "publishConfig", value: documentRequest(step.publish, step.body, step) };
  }
  if ("register" in step) {
    return { case: "registerInstance", value: { instance: instanceMessage(step.register), lease: step.lease } };
  }
  if ("deregister" in step) {
    return { case: "deregisterInstance", value: { service: step.deregister, id: step.id } };
  }
  if ("schedule" in step) {
    return { case: "putSchedule", value: { schedule: scheduleMessage(step.schedule, step) } };
  }
  if ("unschedule" in step) {
    return { case: "deleteSchedule", value: { name: step.unschedule } };
  }
  return inner(step.transaction);
}

/** Rejects a message or lock from another namespace, because its name could match a different object in this namespace. */
function ofNamespace(of: string, namespace: string): void {
  if (of !== namespace) {
    const message = `the transaction runs in namespace ${JSON.stringify(namespace)}, but uses a message or lock from ${JSON.stringify(of)}`;
    throw FlotillaError.of(message, { reason: "INVALID_FIELD" });
  }
}
