import { type Data, json } from "./bytes.js";
import type { CallOptions } from "./call.js";
import type { Entry, EntryWithTtl } from "./entry.js";
import { ConflictError, invalid } from "./errors.js";
import type { KV } from "./kv.js";
import type { ExtendTtlOptions, Fence, PutOptions, ReadOptions } from "./kv-options.js";
import { type Schema, validated } from "./schema.js";
import { backoff, pause } from "./time.js";

/** A key's parsed value. */
export interface TypedEntry<T> {
  /** The value, as parsed by the schema. */
  readonly value: T;
  /** The revision of this version, for `ifRevision`. */
  readonly revision: bigint;
}

/** A key's parsed value and its remaining time. */
export interface TypedEntryWithTtl<T> extends TypedEntry<T> {
  /** The time until the key's TTL or lease expires, or `undefined` if the key does not expire. */
  readonly remainingMs: number | undefined;
}

/** Options for `TypedKV.update`. */
export interface UpdateOptions extends CallOptions {
  /** Sets a new TTL. By default, the key keeps its lease, or its TTL and deadline. */
  readonly ttlMs?: number;
  /** Rejects the write unless this lock is still held. */
  readonly fence?: Fence;
}

/**
 * Reads and writes JSON values of one type. Zod, Valibot or another Standard Schema library validates them in both
 * directions, and a mismatch fails with `INVALID_FIELD`:
 *
 * ```ts
 * const carts = new TypedKV(client.kv, z.object({ items: z.array(z.string()) }));
 * await carts.update("carts/7", (cart = { items: [] }) => ({ items: [...cart.items, "tea"] }));
 * ```
 */
export class TypedKV<T, Input = T> {
  readonly #kv: KV;
  readonly #schema: Schema<T, Input>;

  constructor(kv: KV, schema: Schema<T, Input>) {
    this.#kv = kv;
    this.#schema = schema;
  }

  /** Reads a key. Returns `undefined` if it does not exist. */
  async get(key: Data, options: ReadOptions = {}): Promise<TypedEntry<T> | undefined> {
    const entry = await this.#kv.get(key, options);
    return entry && this.#decode(entry);
  }

  /** Reads a key and its remaining time. See `KV.getWithTtl`. */
  async getWithTtl(key: Data, options: CallOptions = {}): Promise<TypedEntryWithTtl<T> | undefined> {
    return this.#decodeWithTtl(await this.#kv.getWithTtl(key, options));
  }

  /** Reads a key and restarts its TTL. See `KV.extendTtl`. */
  async extendTtl(key: Data, options: ExtendTtlOptions = {}): Promise<TypedEntryWithTtl<T> | undefined> {
    return this.#decodeWithTtl(await this.#kv.extendTtl(key, options));
  }

  /** Writes a key, and returns the value as a read would. */
  async put(key: Data, value: Input, options: PutOptions & { readonly previous?: never } = {}): Promise<TypedEntry<T>> {
    const text = json(value);
    const parsed = await validated(this.#schema, JSON.parse(text), "cannot store the value");
    return { value: parsed, revision: (await this.#kv.put(key, text, options)).revision };
  }

  /**
   * Replaces a value with the result of `change`, which gets `undefined` if the key does not exist. If another write
   * comes first, it calls `change` again, so the function should have no side effects. If conflicts continue until
   * the timeout, it throws a `ConflictError`.
   */
  async update(key: Data, change: (current: T | undefined) => Input | Promise<Input>, options: UpdateOptions = {}): Promise<TypedEntry<T>> {
    const { ttlMs, ...call } = options;
    const deadline = performance.now() + (options.timeoutMs ?? this.#kv.timeoutMs);
    for (let attempts = 1; ; attempts++) {
      const current = await this.get(key, call);
      const value = await change(current?.value);
      const condition = current ? { ifRevision: current.revision } : ({ ifAbsent: true } as const);
      const lifetime = ttlMs === undefined ? current && ({ keepLease: true } as const) : { ttlMs };
      try {
        return await this.put(key, value, { ...call, ...condition, ...lifetime });
      } catch (error) {
        const delayMs = backoff(attempts, 250);
        if (!canStartOver(error) || performance.now() + delayMs >= deadline) {
          throw error;
        }
        await pause(delayMs, options.signal);
      }
    }
  }

  async #decode(entry: Entry): Promise<TypedEntry<T>> {
    const context = `invalid value of key ${JSON.stringify(entry.key)}`;
    let value: unknown;
    try {
      value = entry.json();
    } catch (error) {
      throw invalid(`${context}: expected JSON`, undefined, error);
    }
    return { value: await validated(this.#schema, value, context), revision: entry.revision };
  }

  async #decodeWithTtl(entry: EntryWithTtl | undefined): Promise<TypedEntryWithTtl<T> | undefined> {
    return entry && { ...(await this.#decode(entry)), remainingMs: entry.remainingMs };
  }
}

/** Reports whether a write met a conflict and can never be applied. A delayed create could still succeed if the key is deleted. */
function canStartOver(error: unknown): boolean {
  return error instanceof ConflictError && !(error.reason === "KEY_EXISTS" && error.outcomeUnknown);
}
