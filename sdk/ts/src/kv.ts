import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { type Data, encode, type Keys, keyRange } from "./bytes.js";
import type { CallOptions } from "./call.js";
import type { Change, ChangeBatch } from "./change.js";
import type { Connection } from "./connection.js";
import { Entry, type EntryWithTtl } from "./entry.js";
import { FlotillaError } from "./errors.js";
import {
  AddRequestSchema,
  DeleteRequestSchema,
  type DeleteResponse,
  GetRequestSchema,
  KVService,
  PutRequestSchema,
  RangeRequestSchema,
  type RangeResponse,
} from "./gen/flotilla/v1/kv_pb.js";
import {
  type AddOptions,
  type ChangeOptions,
  type Condition,
  conditions,
  type DeleteOptions,
  type ExtendTtlOptions,
  type PutOptions,
  type RangeOptions,
  type ReadOptions,
  rangeRequest,
} from "./kv-options.js";
import { entryWithTtl, keyFields } from "./kv-ttl.js";
import { Live, type LiveOptions } from "./live.js";
import { durationOf } from "./time.js";
import { type WatchOptions, watch, watchBatches } from "./watch.js";

/** The key-value store of a namespace. Keys are ordered byte strings with a version history. */
export class KV {
  readonly #connection: Connection;
  readonly #namespace: string;

  /** @internal */
  constructor(connection: Connection, namespace: string) {
    this.#connection = connection;
    this.#namespace = namespace;
  }

  /** @internal The default timeout of a call. */
  get timeoutMs(): number {
    return this.#connection.timeoutMs;
  }

  /** Reads a key. Returns `undefined` if it does not exist. */
  async get(key: Data, options: ReadOptions = {}): Promise<Entry | undefined> {
    const value = create(GetRequestSchema, {
      namespace: this.#namespace,
      key: encode(key),
      revision: options.revision ?? 0n,
      serializable: options.serializable ?? false,
    });
    const result = await this.#connection.operate({ case: "get", value }, key.length, options);
    return result.case === "get" && result.value.kv ? new Entry(result.value.kv) : undefined;
  }

  /** Reads a key and its remaining time. Returns `undefined` if it does not exist. */
  async getWithTtl(key: Data, options: CallOptions = {}): Promise<EntryWithTtl | undefined> {
    const request = { namespace: this.#namespace, key: encode(key) };
    return entryWithTtl(await this.#connection.call(KVService.method.getWithTTL, request, options));
  }

  /** @internal Reports whether a missing key had a TTL or a lease. A 0.5.0 server cannot tell. */
  async hadLease(key: Data, options: CallOptions): Promise<boolean> {
    return (await this.#connection.call(KVService.method.getWithTTL, { namespace: this.#namespace, key: encode(key) }, options)).hadLease;
  }

  /**
   * Reads a key and restarts its TTL, as a sliding session needs. Returns `undefined` if the key does not exist. It
   * never shortens the remaining time, changes the revision or notifies watches. A key without a TTL of its own is
   * only read. Requires the `read` and `write` permissions.
   */
  async extendTtl(key: Data, options: ExtendTtlOptions = {}): Promise<EntryWithTtl | undefined> {
    const request = {
      namespace: this.#namespace,
      requestId: this.#connection.requestId(),
      key: encode(key),
      ttl: options.ttlMs === undefined ? undefined : durationOf(options.ttlMs),
      ...conditions(options),
    };
    return entryWithTtl(await this.#connection.call(KVService.method.extendTTL, request, options));
  }

  /** Writes a key. */
  async put(
    key: Data,
    value: Data,
    options: PutOptions = {},
  ): Promise<{
    /** The revision of the change. */
    revision: bigint;
    /** The previous entry, if the `previous` option was set. */
    previous: Entry | undefined;
  }> {
    return this.#put(key, { value: encode(value) }, options);
  }

  /**
   * Sets or changes a key's TTL, counted from now and rounded up to whole seconds. It is a write that keeps the value.
   * Fails with `KEY_NOT_FOUND` if the key does not exist.
   */
  async setTtl(
    key: Data,
    ttlMs: number,
    options: Omit<ChangeOptions, "previous"> & Condition = {},
  ): Promise<{
    /** The revision of the change. */
    revision: bigint;
  }> {
    // From JavaScript, an undefined TTL must be rejected instead of making the key permanent.
    const { revision } = await this.#put(key, { ignoreValue: true }, { ...options, ttlMs: Number(ttlMs) });
    return { revision };
  }

  /**
   * Removes a key's TTL or lease, so that it no longer expires. It is a write that keeps the value. Fails with
   * `KEY_NOT_FOUND` if the key does not exist.
   */
  removeTtl(
    key: Data,
    options: Omit<ChangeOptions, "previous"> & Condition = {},
  ): Promise<{
    /** The revision of the change. */
    revision: bigint;
  }> {
    return this.setLease(key, undefined, options);
  }

  async #put(key: Data, content: { value: Uint8Array } | { ignoreValue: true }, options: PutOptions) {
    const request = create(PutRequestSchema, {
      namespace: this.#namespace,
      requestId: options.requestId ?? this.#connection.requestId(),
      ...keyFields(key, options.ttlMs),
      ...content,
      lease: options.lease ?? 0n,
      prevKv: options.previous ?? false,
      ignoreLease: options.keepLease ?? false,
      ...conditions(options),
    });
    const result = await this.#connection.operate({ case: "put", value: request }, key.length + request.value.length, options);
    const response = result.case === "put" ? result.value : undefined;
    return { revision: response?.revision ?? 0n, previous: response?.prevKv && new Entry(response.prevKv) };
  }

  /**
   * Atomically adds to an integer stored as text, such as `"-7"`, and returns the sum. A missing key counts as 0
   * and is created. Concurrent calls never conflict. It can fail with `NOT_A_NUMBER` or `NUMBER_OVERFLOW`.
   */
  async add(
    key: Data,
    delta: number | bigint,
    options: AddOptions = {},
  ): Promise<{
    /** The revision of the change. */
    revision: bigint;
    /** The sum. */
    value: bigint;
  }> {
    const request = create(AddRequestSchema, {
      namespace: this.#namespace,
      requestId: options.requestId ?? this.#connection.requestId(),
      ...keyFields(key, options.ttlMs),
      delta: BigInt(delta),
      ...conditions(options),
    });
    const { revision, value } = await this.#connection.call(KVService.method.add, request, options);
    return { revision, value };
  }

  /**
   * Attaches a key to a lease, or detaches it if `lease` is `undefined`, without changing its value. The key must
   * exist.
   */
  async setLease(
    key: Data,
    lease: bigint | undefined,
    options: ChangeOptions & Condition = {},
  ): Promise<{
    /** The revision of the change. */
    revision: bigint;
  }> {
    const value = create(PutRequestSchema, {
      namespace: this.#namespace,
      requestId: options.requestId ?? this.#connection.requestId(),
      key: encode(key),
      lease: lease ?? 0n,
      ignoreValue: true,
      ...conditions(options),
    });
    const result = await this.#connection.operate({ case: "put", value }, key.length, options);
    return { revision: result.case === "put" ? result.value.revision : 0n };
  }

  /** Deletes keys atomically, as in `delete("a")` or `delete({ prefix: "sessions/" })`. */
  async delete(
    keys: Keys,
    options: DeleteOptions = {},
  ): Promise<{
    /** The revision of the change. */
    revision: bigint;
    /** The number of deleted keys. */
    deleted: bigint;
    /** The deleted entries, if the `previous` option was set. */
    previous: Entry[];
  }> {
    const one = typeof keys === "string" || keys instanceof Uint8Array;
    const value = create(DeleteRequestSchema, {
      namespace: this.#namespace,
      requestId: options.requestId ?? this.#connection.requestId(),
      target: one ? { case: "key", value: encode(keys) } : { case: "range", value: keyRange(keys) },
      prevKv: options.previous ?? false,
      ...conditions(options),
    });
    const result = await this.#connection.operate({ case: "delete", value }, one ? keys.length : 0, options);
    const response = result.value as DeleteResponse;
    return { revision: response.revision, deleted: response.deleted, previous: response.prevKvs.map((kv) => new Entry(kv)) };
  }

  /** Iterates over keys in order. It paginates automatically, and reads all pages at the same revision. */
  async *range(keys: Keys, options: RangeOptions = {}): AsyncGenerator<Entry, void, undefined> {
    const request = rangeRequest(keys, options);
    let revision = options.revision ?? 0n;
    for (let left = options.limit ?? Number.POSITIVE_INFINITY; left > 0;) {
      const limit = left === Number.POSITIVE_INFINITY ? 0n : BigInt(left);
      const page = await this.#page(options, { ...request, revision, limit });
      for (const kv of page.kvs) {
        yield new Entry(kv);
      }
      left -= page.kvs.length;
      if (!page.more || left <= 0) {
        return;
      }
      if (page.nextKey.length === 0) {
        const advice = "only ranges ordered by key can be paginated: set a limit, or order by key";
        throw FlotillaError.of(`the range does not fit in one response, and ${advice}`, { reason: "TOO_LARGE" });
      }
      revision = page.readRevision;
      request.keys = { ...request.keys, [options.descending ? "end" : "start"]: page.nextKey };
    }
  }

  /** Counts keys. */
  async count(keys: Keys, options: ReadOptions = {}): Promise<bigint> {
    const page = await this.#page(options, { keys: keyRange(keys), revision: options.revision ?? 0n, countOnly: true });
    return page.count;
  }

  async #page(options: ReadOptions, request: MessageInitShape<typeof RangeRequestSchema>): Promise<RangeResponse> {
    const value = create(RangeRequestSchema, { ...request, namespace: this.#namespace, serializable: options.serializable ?? false });
    const result = await this.#connection.operate({ case: "range", value }, 0, options);
    return result.value as RangeResponse;
  }

  /** Discards the history before this revision. */
  async compact(revision: bigint, options: CallOptions = {}): Promise<void> {
    const requestId = this.#connection.requestId();
    await this.#connection.unary(KVService.method.compact, { namespace: this.#namespace, requestId, revision }, options);
  }

  /**
   * Yields every change to the keys once, in revision order, until the loop exits or the signal aborts. After a
   * connection or server failure, it resumes where it left off.
   *
   * A client can have thousands of watches, even in a browser. They share two streams, plus one for each additional
   * thousand watches.
   */
  watch(keys: Keys, options: WatchOptions = {}): AsyncGenerator<Change, void, undefined> {
    return watch(this.#connection, this.#namespace, keys, options);
  }

  /**
   * Keeps a local copy of keys up to date until it is released:
   *
   * ```ts
   * await using flags = await client.kv.live({ prefix: "flags/" });
   * if (flags.get("flags/dark-mode")?.text() === "on") { ... }
   * ```
   *
   * A string is treated as a prefix. During an outage, the copy keeps its entries, and it catches up afterwards.
   */
  live(keys: Keys, options: LiveOptions = {}): Promise<Live> {
    return Live.begin(this.#connection, this, typeof keys === "string" ? { prefix: keys } : keys, options);
  }

  /**
   * Like `watch`, but yields batches, for applications that track the revision or need a transaction's changes
   * together. A revision is never split across batches. The first batch is empty and marks the start: all changes
   * after its revision will be delivered. Later empty batches report that nothing has changed up to their revision.
   */
  watchBatches(keys: Keys, options: WatchOptions = {}): AsyncGenerator<ChangeBatch, void, undefined> {
    return watchBatches(this.#connection, this.#namespace, keys, options);
  }
}
