import { create, type Message, type MessageInitShape } from "@bufbuild/protobuf";
import { decode, encode } from "../bytes.js";
import {
  type AddRequest,
  type Compare,
  Compare_Relation,
  type DeleteRequest,
  type DeleteResponseSchema,
  type ExtendTTLRequest,
  type GetRequest,
  type KeyRange,
  type KeyValue,
  KeyValueSchema,
  KVService,
  type Precondition,
  type PutRequest,
  PutRequestSchema,
  type RangeRequest,
  type RangeResponseSchema,
  SortTarget,
  type TxnOperation,
  type TxnOperationResponseSchema,
  type TxnRequest,
  type TxnResponse,
  type TxnResponseSchema,
} from "../gen/flotilla/v1/kv_pb.js";
import { durationOf } from "../time.js";
import { Table } from "./journal.js";
import { type Leases, ttlMsOf } from "./leases.js";
import { ordered } from "./names.js";
import type { RateLimits } from "./rate-limits.js";
import { checkSize, invalid, Refused } from "./refused.js";
import type { Space } from "./space.js";
import { checkWrites, inRange, keyOf } from "./writes.js";

const keyBytesMax = 4096;
const valueBytesMax = 1.5 * 1024 * 1024;

/** A Change is a version of a key, or its deletion. */
export interface Change {
  readonly deleted: boolean;
  readonly expired?: boolean;
  readonly kv: KeyValue;
  readonly before: KeyValue | undefined;
}

/** The outcome of the conditions of a transaction. */
type Decision = Pick<TxnResponse, "succeeded" | "rateLimits">;

/** Keys is the key space of a namespace, with its history. */
export class Keys {
  readonly #space: Space;
  readonly #leases: Leases;
  readonly #rateLimits: RateLimits;
  readonly #newest: Table<string, KeyValue>;
  readonly #changes: Change[] = [];
  #revision = 1n;
  #compacted = 0n;
  /** The last commit that wrote a key. All writes in a commit share one revision. */
  #commit = 0;

  constructor(space: Space, leases: Leases, rateLimits: RateLimits) {
    this.#space = space;
    this.#leases = leases;
    this.#rateLimits = rateLimits;
    this.#newest = new Table(space.journal);
    const { method } = KVService;
    space.serve(method.get, (request) => this.#get(request));
    space.serve(method.getWithTTL, ({ key }) => this.#getWithTtl(key));
    space.serve(method.extendTTL, (request) => this.#extendTtl(request));
    space.serve(method.range, (request) => this.#range(request));
    space.serve(method.put, (request) => this.#put(request));
    space.serve(method.add, (request) => this.#add(request));
    space.serve(method.delete, (request) => this.#delete(request));
    space.serve(method.txn, (request) => {
      checkWrites(request.success);
      checkWrites(request.failure);
      return space.together(() => this.#transact(request));
    });
    space.serve(method.compact, ({ revision }) => this.#compact(revision));
    leases.attach({
      keysOf: (lease) => this.#of(lease).map(({ key }) => key),
      end: (lease, expired) => this.#of(lease).map((kv) => this.#remove(kv, expired)).length,
      revision: () => this.#revision,
    });
  }

  get revision(): bigint {
    return this.#revision;
  }

  get compacted(): bigint {
    return this.#compacted;
  }

  /** since returns the changes starting at a revision. */
  since(revision: bigint): Change[] {
    let from = this.#changes.length;
    while (from > 0 && (this.#changes[from - 1]?.kv.modRevision ?? 0n) >= revision) {
      from--;
    }
    return this.#changes.slice(from);
  }

  #get({ key, revision }: GetRequest) {
    checkKey(key);
    const kv = this.#at(revision).get(ordered(key));
    return { revision: this.#revision, ...(kv && { kv }) };
  }

  #getWithTtl(key: Uint8Array) {
    checkKey(key);
    const kv = this.#newest.get(ordered(key));
    if (kv === undefined) {
      const deletion = this.since(this.#compacted + 1n).findLast((change) => ordered(change.kv.key) === ordered(key));
      return { revision: this.#revision, hadLease: Boolean(deletion?.before?.lease) };
    }
    return { revision: this.#revision, kv, remainingTtl: kv.lease ? durationOf(this.#leases.remainingMs(kv.lease)) : undefined };
  }

  #extendTtl({ key, ttl }: ExtendTTLRequest) {
    this.#space.forgetResponse();
    const [name, wantedMs] = [ordered(key), ttl && ttlMsOf(ttl)];
    const lease = this.#newest.get(name)?.lease ?? 0n;
    if (this.#leases.owns(name, lease)) {
      const ttlMs = wantedMs ?? this.#leases.check(lease).ttlMs;
      if (ttlMs > this.#leases.remainingMs(lease) && !this.#leases.restartTtl(name, lease, ttlMs)) {
        this.#put(create(PutRequestSchema, { key, ignoreValue: true, ttl })); // moves the key off a lease that it shares
      }
    }
    return this.#getWithTtl(key);
  }

  /** at returns all keys at a revision. 0 means the latest, including the current commit's writes. */
  #at(revision: bigint): ReadonlyMap<string, KeyValue> {
    if (revision === 0n) {
      return this.#newest;
    }
    if (revision > this.#revision) {
      throw new Refused("REVISION_IN_FUTURE", `the newest revision is ${this.#revision}`, { revision: String(this.#revision) });
    }
    if (revision < this.#compacted) {
      throw compactedAt(this.#compacted);
    }
    const keys = new Map<string, KeyValue>();
    for (const { deleted, kv } of this.#changes) {
      if (kv.modRevision > revision) {
        break;
      }
      if (deleted) {
        keys.delete(ordered(kv.key));
      } else {
        keys.set(ordered(kv.key), kv);
      }
    }
    return keys;
  }

  #range(request: RangeRequest): MessageInitShape<typeof RangeResponseSchema> {
    const { revision, limit, keysOnly, countOnly, descending, sortTarget } = request;
    const found = within(this.#at(revision), request.keys).filter((kv) => isOf(kv, request));
    const sorted = found.sort((a, b) => compared(a, b, sortTarget)); // ties stay in key order
    const all = descending ? sorted.reverse() : sorted;
    const kvs = countOnly ? [] : all.slice(0, limit === 0n ? undefined : Number(limit));
    const value = new Uint8Array();
    return {
      revision: this.#revision,
      readRevision: revision || this.#revision,
      kvs: keysOnly ? kvs.map((kv) => create(KeyValueSchema, { ...kv, value })) : kvs,
      count: countOnly ? BigInt(all.length) : 0n,
    };
  }

  #put(request: PutRequest) {
    const { precondition, prevKv, ignoreValue, ignoreLease, ttl, ...rest } = request;
    const key = keyOf(request);
    checkKey(key);
    const ttlMs = ttl && ttlMsOf(ttl);
    if (ttl && (ignoreLease || rest.lease !== 0n)) {
      throw invalid("ttl", "cannot be combined with lease or ignore_lease");
    }
    const before = this.#newest.get(ordered(key));
    if ((ignoreValue || ignoreLease) && before === undefined) {
      throw new Refused("KEY_NOT_FOUND", "the key does not exist");
    }
    const value = ignoreValue && before ? before.value : rest.value;
    let lease = ignoreLease && before ? before.lease : rest.lease;
    checkSize("value_bytes_max", value.length, valueBytesMax);
    if (lease !== 0n) {
      this.#leases.check(lease);
    }
    checkPrecondition(precondition, before);
    if (ttlMs !== undefined) {
      lease = this.#leases.startTtl(ordered(key), before?.lease ?? 0n, ttlMs);
    }
    const modRevision = this.#nextRevision();
    const { createRevision = modRevision, version = 0n } = before ?? {};
    const kv = create(KeyValueSchema, { key, value, lease, createRevision, modRevision, version: version + 1n });
    this.#newest.set(ordered(key), kv);
    this.#note({ deleted: false, kv, before });
    return { revision: this.#revision, ...(prevKv && before && { prevKv: before }) };
  }

  #add(request: AddRequest) {
    const { delta, precondition, ttl } = request;
    const key = keyOf(request);
    checkKey(key);
    if (ttl) {
      ttlMsOf(ttl); // an invalid TTL is rejected even if the key exists
    }
    const before = this.#newest.get(ordered(key));
    checkPrecondition(precondition, before);
    const value = numberOf(before) + delta;
    if (BigInt.asIntN(64, value) !== value) {
      throw new Refused("NUMBER_OVERFLOW", "the sum does not fit into 64 bits");
    }
    const put = create(PutRequestSchema, { key, value: encode(String(value)), ...(before ? { ignoreLease: true } : { ttl }) });
    return { value, revision: this.#put(put).revision };
  }

  #delete({ target, precondition, prevKv }: DeleteRequest): MessageInitShape<typeof DeleteResponseSchema> {
    let gone: KeyValue[];
    if (target.case === "key") {
      checkKey(target.value);
      const kv = this.#newest.get(ordered(target.value));
      checkPrecondition(precondition, kv);
      gone = kv ? [kv] : [];
    } else if (precondition) {
      throw invalid("precondition", "is only for the deletion of one key");
    } else {
      gone = within(this.#newest, target.value);
    }
    for (const kv of gone) {
      this.#remove(kv);
    }
    return { revision: this.#revision, deleted: BigInt(gone.length), prevKvs: prevKv ? gone : [] };
  }

  #remove(before: KeyValue, expired = false): void {
    const kv = create(KeyValueSchema, { key: before.key, modRevision: this.#nextRevision() });
    this.#newest.delete(ordered(before.key));
    this.#note({ deleted: true, expired, kv, before });
  }

  #transact(request: TxnRequest): MessageInitShape<typeof TxnResponseSchema> {
    const { changes } = this.#space.journal;
    const ways = this.#decide(request);
    const response = this.#txn(request, ways);
    const denied = [...ways.values()].some(({ rateLimits }) => rateLimits.some(({ allowed }) => !allowed));
    if (denied && changes === this.#space.journal.changes) {
      this.#space.forgetResponse();
    }
    return response;
  }

  /** decide selects the branches of a transaction and its nested transactions, before any writes are applied. */
  #decide(request: TxnRequest, ways = new Map<TxnRequest, Decision>()): Map<TxnRequest, Decision> {
    const keysHold = request.compare.every((compare) => this.#holds(compare));
    const limits = request.compare.flatMap(({ subject }) => (subject.case === "rateLimit" ? [subject.value] : []));
    const rateLimits = this.#rateLimits.guard(limits, keysHold);
    const succeeded = keysHold && rateLimits.every(({ allowed }) => allowed);
    ways.set(request, { succeeded, rateLimits });
    for (const { operation } of succeeded ? request.success : request.failure) {
      if (operation.case === "txn") {
        this.#decide(operation.value, ways);
      }
    }
    return ways;
  }

  #txn(request: TxnRequest, ways: Map<TxnRequest, Decision>): MessageInitShape<typeof TxnResponseSchema> {
    const { succeeded = false, rateLimits = [] } = ways.get(request) ?? {};
    const responses = (succeeded ? request.success : request.failure).map(({ operation }) => this.#step(operation, ways));
    return { revision: this.#revision, succeeded, responses, rateLimits };
  }

  #step(operation: TxnOperation["operation"], ways: Map<TxnRequest, Decision>): MessageInitShape<typeof TxnOperationResponseSchema> {
    if (operation.case === "txn") {
      return { response: { case: "txn", value: this.#txn(operation.value, ways) } };
    }
    if (operation.case === undefined) {
      throw invalid("operation", "one must be set");
    }
    const answer: Message = this.#space.run(operation.value);
    // A response uses the same oneof case as its request.
    return { response: { case: operation.case, value: answer } as MessageInitShape<typeof TxnOperationResponseSchema>["response"] & {} };
  }

  #holds(compare: Compare): boolean {
    if (compare.subject.case === "rateLimit") {
      return true; // evaluated after the keys
    }
    if (compare.subject.case === "range") {
      const found = within(this.#newest, compare.subject.value);
      return found.length === 0 ? matches(compare, undefined) : found.every((kv) => matches(compare, kv));
    }
    return matches(compare, this.#newest.get(ordered(compare.subject.value ?? "")));
  }

  #compact(revision: bigint) {
    if (revision === 0n) {
      throw invalid("revision", "must be set");
    }
    this.#at(revision);
    if (revision === this.#compacted) {
      throw compactedAt(revision);
    }
    this.#compacted = revision;
    return { revision: this.#revision, compactRevision: revision };
  }

  /** of returns the keys attached to a lease, in key order. */
  #of(lease: bigint): KeyValue[] {
    const found = [...this.#newest.values()].filter((kv) => kv.lease === lease);
    return found.sort((a, b) => (ordered(a.key) < ordered(b.key) ? -1 : 1));
  }

  /** nextRevision returns the revision for the current commit's writes. */
  #nextRevision(): bigint {
    if (this.#commit !== this.#space.commits) {
      const [revision, commit] = [this.#revision, this.#commit];
      this.#space.journal.note(() => {
        [this.#revision, this.#commit] = [revision, commit];
      });
      this.#revision++;
      this.#commit = this.#space.commits;
    }
    return this.#revision;
  }

  #note(change: Change): void {
    const { kv, before } = change;
    if (before !== undefined && before.lease !== kv.lease) {
      this.#leases.disown(ordered(kv.key), before.lease);
    }
    this.#changes.push(change);
    this.#space.journal.note(() => this.#changes.pop());
  }
}

export function compactedAt(revision: bigint): Refused {
  return new Refused("REVISION_COMPACTED", `the revision is compacted; the compact revision is ${revision}`, {
    compact_revision: String(revision),
  });
}

/** within returns the keys in a range, in key order. */
function within(keys: ReadonlyMap<string, KeyValue>, range: KeyRange | undefined): KeyValue[] {
  const found = [...keys].filter(([key]) => inRange(key, range));
  return found.sort(([a], [b]) => (a < b ? -1 : 1)).map(([, kv]) => kv);
}

/** isOf reports whether a key's modification and creation revisions match a request's filters. */
function isOf({ modRevision, createRevision }: KeyValue, request: RangeRequest): boolean {
  const between = (revision: bigint, min: bigint, max: bigint) => revision >= min && (max === 0n || revision <= max);
  return (
    between(modRevision, request.minModRevision, request.maxModRevision) &&
    between(createRevision, request.minCreateRevision, request.maxCreateRevision)
  );
}

function compared(a: KeyValue, b: KeyValue, target: SortTarget): number {
  const order = <T extends bigint | string>(is: T, other: T) => (is < other ? -1 : is > other ? 1 : 0);
  switch (target) {
    case SortTarget.VERSION:
      return order(a.version, b.version);
    case SortTarget.CREATE_REVISION:
      return order(a.createRevision, b.createRevision);
    case SortTarget.MOD_REVISION:
      return order(a.modRevision, b.modRevision);
    case SortTarget.VALUE:
      return order(ordered(a.value), ordered(b.value));
    default:
      return 0;
  }
}

function checkKey(key: Uint8Array): void {
  if (key.length === 0) {
    throw invalid("key", "must not be empty");
  }
  checkSize("key_bytes_max", key.length, keyBytesMax);
}

function checkPrecondition(precondition: Precondition | undefined, kv: KeyValue | undefined): void {
  if (precondition?.mustExist && !kv) {
    throw new Refused("KEY_NOT_FOUND", "the key does not exist");
  }
  if (precondition?.mustNotExist && kv) {
    throw new Refused("KEY_EXISTS", "the key exists");
  }
  const revision = kv?.modRevision ?? 0n;
  if (precondition?.modRevision !== undefined && precondition.modRevision !== revision) {
    throw new Refused("REVISION_MISMATCH", `the key's mod_revision is ${revision}, not the expected one`, {
      mod_revision: String(revision),
    });
  }
}

/** Parses the value of a counter. A missing key counts as 0. */
function numberOf(kv: KeyValue | undefined): bigint {
  const text = kv ? decode(kv.value) : "0";
  const number = /^[+-]?[0-9]+$/.test(text) ? BigInt(text) : undefined;
  if (number === undefined || BigInt.asIntN(64, number) !== number) {
    throw new Refused("NOT_A_NUMBER", "the key's value is not a decimal number of 64 bits");
  }
  return number;
}

function matches({ target, relation }: Compare, kv: KeyValue | undefined): boolean {
  if (target.case === "value" && kv === undefined) {
    return false;
  }
  const [is, wanted] =
    target.case === "value"
      ? [ordered(kv?.value ?? ""), ordered(target.value)]
      : [target.case === "number" ? numberOf(kv) : (kv?.[target.case ?? "version"] ?? 0n), target.value ?? 0n];
  switch (relation) {
    case Compare_Relation.NOT_EQUAL:
      return is !== wanted;
    case Compare_Relation.LESS:
      return is < wanted;
    case Compare_Relation.GREATER:
      return is > wanted;
    default:
      return is === wanted;
  }
}
