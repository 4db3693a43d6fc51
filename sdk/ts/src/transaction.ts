import { create, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import { timestampDate } from "@bufbuild/protobuf/wkt";
import { type Data, encode, type Keys, keyRange } from "./bytes.js";
import type { Claim } from "./claim.js";
import type { CallOptions, Connection } from "./connection.js";
import {
  Compare_Relation,
  type CompareSchema,
  type KeyValue,
  type TxnOperationResponse,
  TxnOperationResponseSchema,
  TxnRequestSchema,
  type TxnResponse,
} from "./gen/flotilla/v1/kv_pb.js";
import { Entry } from "./kv.js";
import type { Fence } from "./kv-options.js";
import { Message, testReceipt } from "./message.js";
import { type SendResult, sendResult } from "./queue.js";
import { operationOf, type Step } from "./step.js";

/** How a key has to be, or every key of some. Without `is` it has to be equal. */
export type If = {
  /** How the two compare. Default: `=`. */
  readonly is?: "=" | "!=" | "<" | ">";
} & (
  | {
      /** The key that is compared. */
      readonly key: Data;
      readonly keys?: never;
    }
  | {
      /** The keys that are compared: it holds if it does for each one. */
      readonly keys: Keys;
      readonly key?: never;
    }
) &
  (
    | {
        /** Whether there is such a key. */
        readonly exists: boolean;
      }
    | {
        /** Compared in byte order. A key that does not exist fails it. */
        readonly value: Data;
      }
    | {
        /** That of the last write; 0 if there was none. */
        readonly revision: bigint;
      }
    | {
        /** How often the key was written; 0 if it does not exist. */
        readonly version: bigint;
      }
    | {
        /** That of the key's creation; 0 if it does not exist. */
        readonly createRevision: bigint;
      }
    | {
        /** The lease that the key goes with; 0 for none. */
        readonly lease: bigint;
      }
  );

export interface Transaction {
  /** If all of these hold then `do` is done, else `else`. */
  readonly if?: readonly If[];
  /** What is done if all conditions hold. */
  readonly do?: readonly Step[];
  /** What is done if one does not. */
  readonly else?: readonly Step[];
  /** Refuses the transaction unless this lock is still held. */
  readonly fence?: Fence;
  /** Names it, so that a retry of the program's own takes effect once. */
  readonly requestId?: string;
}

/** What one step did: what its kind tells. */
export interface StepResult {
  /** What `get` or `range` has read. */
  readonly entries?: readonly Entry[];
  /** Whether `range` left keys out. */
  readonly more?: boolean;
  /** What `put` replaced or `delete` removed, if it was asked for. */
  readonly previous?: readonly Entry[];
  /** The sum of `add`. */
  readonly sum?: bigint;
  /** How many keys `delete` removed. */
  readonly deleted?: bigint;
  /** The message that `send` has sent. */
  readonly sent?: SendResult;
  /** The version that `publish` has published. */
  readonly version?: bigint;
  /** The server's warnings about that version, if there are any. */
  readonly warnings?: readonly string[];
  /** When `schedule` is due next. */
  readonly next?: Date;
  /** What the transaction inside did. */
  readonly transaction?: TransactionResult;
}

export interface TransactionResult {
  /** Whether all conditions held. */
  readonly succeeded: boolean;
  /** The revision of the commit. */
  readonly revision: bigint;
  /** What each step that was done has read: one entry or none for `get`, all for `range`. */
  readonly read: readonly (readonly Entry[])[];
  /** What each step that was done did. */
  readonly results: readonly StepResult[];
}

/** @internal */
export async function transact(
  connection: Connection,
  namespace: string,
  transaction: Transaction,
  options: CallOptions,
): Promise<TransactionResult> {
  const requestId = writes(transaction) ? (transaction.requestId ?? connection.requestId()) : "";
  const value = create(TxnRequestSchema, { ...requestOf(transaction, namespace), namespace, requestId });
  const run = async () => {
    const result = await connection.operate({ case: "txn", value }, toBinary(TxnRequestSchema, value).length, options);
    const answer = result.value as TxnResponse;
    fillIn(transaction, answer);
    told(transaction, answer);
    return resultOf(answer);
  };
  return releasedBy(transaction).reduce((act, claim) => () => claim.whileLeaving(act), run)();
}

/** releasedBy returns the locks that a transaction may give back. */
function releasedBy(transaction: Omit<Transaction, "requestId">): Claim[] {
  return [...(transaction.do ?? []), ...(transaction.else ?? [])].flatMap((step) => {
    if ("transaction" in step) {
      return releasedBy(step.transaction);
    }
    return "release" in step && !("lock" in step.release) ? [step.release] : [];
  });
}

function requestOf(transaction: Transaction, namespace: string): MessageInitShape<typeof TxnRequestSchema> {
  const { fence } = transaction;
  const operations = (steps: readonly Step[] = []) =>
    steps.filter(isSent).map((step) => ({
      operation: operationOf(step, namespace, (inner) => ({ case: "txn", value: requestOf(inner, namespace) })),
    }));
  return {
    compare: (transaction.if ?? []).map(compareOf),
    success: operations(transaction.do),
    failure: operations(transaction.else),
    ...(fence && { fence: { lock: fence.lock, token: fence.token } }),
  };
}

/** isSent reports whether the server gets a step: all but the acknowledgement of a message that `Jobs.do` has made. */
function isSent(step: Step): boolean {
  return !("ack" in step && step.ack.receipt === testReceipt);
}

/** fillIn adds an empty response for each step that was not sent, so that results keep the places of their steps. */
function fillIn(transaction: Omit<Transaction, "requestId">, answer: TxnResponse): void {
  const steps = (answer.succeeded ? transaction.do : transaction.else) ?? [];
  for (const [i, step] of steps.entries()) {
    const inner = answer.responses[i]?.response;
    if (!isSent(step)) {
      answer.responses.splice(i, 0, create(TxnOperationResponseSchema));
    } else if ("transaction" in step && inner?.case === "txn") {
      fillIn(step.transaction, inner.value);
    }
  }
}

/** writes tells whether a transaction may write: one that does not costs the server no more than a read. */
function writes(transaction: Omit<Transaction, "requestId">): boolean {
  return [...(transaction.do ?? []), ...(transaction.else ?? [])].some(
    (step) => !("get" in step || "range" in step || ("transaction" in step && !writes(step.transaction))),
  );
}

/** told has the locks and messages that were settled know. */
function told(transaction: Omit<Transaction, "requestId">, answer: TxnResponse): void {
  const steps = (answer.succeeded ? transaction.do : transaction.else) ?? [];
  for (const [i, step] of steps.entries()) {
    const inner = answer.responses[i]?.response;
    if ("release" in step && !("lock" in step.release)) {
      void step.release.released(); // what is left of their leases ends behind the answer
    } else if ("ack" in step && step.ack instanceof Message) {
      step.ack.settled = true;
    } else if ("transaction" in step && inner?.case === "txn") {
      told(step.transaction, inner.value);
    }
  }
}

const relations = {
  "=": Compare_Relation.EQUAL,
  "!=": Compare_Relation.NOT_EQUAL,
  "<": Compare_Relation.LESS,
  ">": Compare_Relation.GREATER,
} as const;

function compareOf(condition: If): MessageInitShape<typeof CompareSchema> {
  const subject =
    condition.keys === undefined
      ? ({ case: "key", value: encode(condition.key) } as const)
      : ({ case: "range", value: keyRange(condition.keys) } as const);
  const relation = relations[condition.is ?? "="];
  if ("exists" in condition) {
    const exists = condition.exists === (condition.is !== "!=");
    return { subject, relation: exists ? Compare_Relation.GREATER : Compare_Relation.EQUAL, target: { case: "createRevision", value: 0n } };
  }
  if ("value" in condition) {
    return { subject, relation, target: { case: "value", value: encode(condition.value) } };
  }
  if ("revision" in condition) {
    return { subject, relation, target: { case: "modRevision", value: condition.revision } };
  }
  if ("createRevision" in condition) {
    return { subject, relation, target: { case: "createRevision", value: condition.createRevision } };
  }
  if ("lease" in condition) {
    return { subject, relation, target: { case: "lease", value: condition.lease } };
  }
  return { subject, relation, target: { case: "version", value: condition.version } };
}

function resultOf({ succeeded, revision, responses }: TxnResponse): TransactionResult {
  const results = responses.map(stepResult);
  return { succeeded, revision, read: results.map(({ entries = [] }) => entries), results };
}

function stepResult({ response }: TxnOperationResponse): StepResult {
  const entries = (kvs: readonly KeyValue[]) => kvs.map((kv) => new Entry(kv));
  switch (response.case) {
    case "get":
      return { entries: entries(response.value.kv ? [response.value.kv] : []) };
    case "range":
      return { entries: entries(response.value.kvs), more: response.value.more };
    case "put":
      return { previous: entries(response.value.prevKv ? [response.value.prevKv] : []) };
    case "add":
      return { sum: response.value.value };
    case "delete":
      return { deleted: response.value.deleted, previous: entries(response.value.prevKvs) };
    case "txn":
      return { transaction: resultOf(response.value) };
    case "sendMessages": {
      const [sent] = response.value.results;
      return sent === undefined ? {} : { sent: sendResult(sent) };
    }
    case "publishConfig": {
      const { version, warnings } = response.value;
      return { version, ...(warnings.length > 0 && { warnings }) };
    }
    case "putSchedule":
      return response.value.nextAt === undefined ? {} : { next: timestampDate(response.value.nextAt) };
    default:
      return {};
  }
}
