import { create, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import { timestampDate } from "@bufbuild/protobuf/wkt";
import { encode, keyRange } from "./bytes.js";
import type { CallOptions } from "./call.js";
import type { Claim } from "./claim.js";
import { type Connection, encoded } from "./connection.js";
import { Entry } from "./entry.js";
import {
  Compare_Relation,
  type CompareSchema,
  type KeyValue,
  type TxnOperationResponse,
  TxnOperationResponseSchema,
  TxnRequestSchema,
  type TxnResponse,
} from "./gen/flotilla/v1/kv_pb.js";
import { Message, testReceipt } from "./message.js";
import { type SendResult, sendResult } from "./queue.js";
import { limitMessage, type RateLimitCondition, type RateLimitResult, rateLimitResult } from "./rate-limit.js";
import { type If, operationOf, type Step, type Transaction } from "./step.js";

/** The result of one step. The fields that are set depend on the kind of step. */
export interface StepResult {
  /** The entries read by `get` or `range`. */
  readonly entries?: readonly Entry[];
  /** Whether the result of `range` was truncated. */
  readonly more?: boolean;
  /** The entries that `put` replaced or `delete` removed, if `previous` was set. */
  readonly previous?: readonly Entry[];
  /** The result of `add`. */
  readonly sum?: bigint;
  /** How many keys `delete` removed. */
  readonly deleted?: bigint;
  /** The result of `send`. */
  readonly sent?: SendResult;
  /** The version created by `publish`. */
  readonly version?: bigint;
  /** The server's warnings about that version, if there are any. */
  readonly warnings?: readonly string[];
  /** The time of the next run of `schedule`. */
  readonly next?: Date;
  /** The result of a nested transaction. */
  readonly transaction?: TransactionResult;
}

export interface TransactionResult {
  /** Whether all conditions were true. */
  readonly succeeded: boolean;
  /** The revision of the commit. */
  readonly revision: bigint;
  /** The entries read by each executed step: at most one for `get`, and all matches for `range`. */
  readonly read: readonly (readonly Entry[])[];
  /** The result of each executed step. */
  readonly results: readonly StepResult[];
  /** The result of each rate limit in `if`, in order, whether or not the conditions were true. */
  readonly rateLimits: readonly RateLimitResult[];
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
    const result = await connection.operate({ case: "txn", value }, encoded(() => toBinary(TxnRequestSchema, value)).length, options);
    const txnResponse = result.value as TxnResponse;
    fillIn(transaction, txnResponse);
    const cleanups = markSettled(transaction, txnResponse);
    if (connection.serverless) {
      await Promise.all(cleanups);
    }
    return resultOf(txnResponse);
  };
  return releasedBy(transaction).reduce((action, claim) => () => claim.whileReleasing(action), run)();
}

/** Returns the locks that a transaction may release. */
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

/** Reports whether a step is sent to the server. Only acknowledgements of messages from `Jobs.do` are not. */
function isSent(step: Step): boolean {
  return !("ack" in step && step.ack.receipt === testReceipt);
}

/** Adds an empty response for each step that was not sent, so that results have the same indexes as their steps. */
function fillIn(transaction: Omit<Transaction, "requestId">, txnResponse: TxnResponse): void {
  const steps = (txnResponse.succeeded ? transaction.do : transaction.else) ?? [];
  for (const [i, step] of steps.entries()) {
    const inner = txnResponse.responses[i]?.response;
    if (!isSent(step)) {
      txnResponse.responses.splice(i, 0, create(TxnOperationResponseSchema));
    } else if ("transaction" in step && inner?.case === "txn") {
      fillIn(step.transaction, inner.value);
    }
  }
}

/** Reports whether a transaction may write. A read-only transaction costs no more than a read. */
function writes(transaction: Omit<Transaction, "requestId">): boolean {
  if (transaction.if?.some((condition) => "rateLimit" in condition)) {
    return true;
  }
  return [...(transaction.do ?? []), ...(transaction.else ?? [])].some(
    (step) => !("get" in step || "range" in step || ("transaction" in step && !writes(step.transaction))),
  );
}

/** Updates the local state of the locks and messages that a transaction released or acknowledged. Returns the running cleanups. */
function markSettled(transaction: Omit<Transaction, "requestId">, txnResponse: TxnResponse): Promise<void>[] {
  const cleanups: Promise<void>[] = [];
  const steps = (txnResponse.succeeded ? transaction.do : transaction.else) ?? [];
  for (const [i, step] of steps.entries()) {
    const inner = txnResponse.responses[i]?.response;
    if ("release" in step && !("lock" in step.release)) {
      cleanups.push(step.release.released()); // revokes a dedicated lease
    } else if ("ack" in step && step.ack instanceof Message) {
      step.ack.settled = true;
    } else if ("transaction" in step && inner?.case === "txn") {
      cleanups.push(...markSettled(step.transaction, inner.value));
    }
  }
  return cleanups;
}

const relations = {
  "=": Compare_Relation.EQUAL,
  "!=": Compare_Relation.NOT_EQUAL,
  "<": Compare_Relation.LESS,
  ">": Compare_Relation.GREATER,
} as const;

function compareOf(condition: If | RateLimitCondition): MessageInitShape<typeof CompareSchema> {
  if ("rateLimit" in condition) {
    return { subject: { case: "rateLimit", value: limitMessage(condition.rateLimit) } };
  }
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
  if ("number" in condition) {
    return { subject, relation, target: { case: "number", value: encoded(() => BigInt(condition.number)) } };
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

function resultOf({ succeeded, revision, responses, rateLimits }: TxnResponse): TransactionResult {
  const results = responses.map(stepResult);
  return { succeeded, revision, read: results.map(({ entries = [] }) => entries), results, rateLimits: rateLimits.map(rateLimitResult) };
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
