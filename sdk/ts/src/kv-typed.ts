import type { Data } from "./bytes.js";
import type { CallOptions } from "./call.js";
import type { Entry, EntryWithTtl } from "./entry.js";
import { ConflictError, FlotillaError, invalid } from "./errors.js";
import { parseText, stringify } from "./json.js";
import { mergeJson } from "./json-merge.js";
import type { KV } from "./kv.js";
import type { ExtendTtlOptions, Fence, PutOptions, ReadOptions } from "./kv-options.js";
import { encodeTyped, type Schema, same, validated } from "./schema.js";
import { backoff, pause } from "./time.js";

const cannotStore = "cannot store the value";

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
  /** Fails with `KEY_NOT_FOUND` instead of creating the key. */
  readonly ifExists?: boolean;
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

  /** Writes a key, and returns the value as a read would. It fails if that would not equal the given value. */
  async put(key: Data, value: Input, options: PutOptions & { readonly previous?: never } = {}): Promise<TypedEntry<T>> {
    const { text, output } = await encodeTyped(this.#schema, value, cannotStore);
    return { value: output, revision: (await this.#kv.put(key, text, options)).revision };
  }

  /**
   * Replaces a value with the result of `change`, which gets `undefined` if the key does not exist. If another write
   * comes first, it calls `change` again, so the function should have no side effects. If conflicts continue until
   * the timeout, it throws a `ConflictError`.
   *
   * Whatever `change` leaves alone keeps its stored text, including the fields that the schema does not have. If that
   * is not possible, the update fails. It does not recreate a key that had a TTL or a lease as a permanent key.
   * Unless `ttlMs` is set, it fails with `KEY_NOT_FOUND` for as long as the namespace's history has that key.
   */
  async update(key: Data, change: (current: T | undefined) => Input | Promise<Input>, options: UpdateOptions = {}): Promise<TypedEntry<T>> {
    const { ttlMs, ifExists = false, ...call } = options;
    let mustExist = ifExists;
    const deadline = performance.now() + (options.timeoutMs ?? this.#kv.timeoutMs);
    for (let attempts = 1; ; attempts++) {
      const current = await this.#kv.get(key, call);
      if (current === undefined && (mustExist || (ttlMs === undefined && (await this.#kv.hadLease(key, call))))) {
        const advice = ifExists ? "" : ": it had a TTL or a lease, so set ttlMs or use put to create it again";
        throw FlotillaError.of(`the key to update does not exist${advice}`, { reason: "KEY_NOT_FOUND" });
      }
      mustExist ||= ttlMs === undefined && current?.lease !== undefined;
      const { text, output } = await (current
        ? this.#changed(current, change)
        : encodeTyped(this.#schema, await change(undefined), cannotStore));
      const condition = current ? { ifRevision: current.revision } : ({ ifAbsent: true } as const);
      const lifetime = ttlMs === undefined ? current && ({ keepLease: true } as const) : { ttlMs };
      try {
        return { value: output, revision: (await this.#kv.put(key, text, { ...call, ...condition, ...lifetime })).revision };
      } catch (error) {
        const delayMs = backoff(attempts, 250);
        if (!canStartOver(error) || performance.now() + delayMs >= deadline) {
          throw error;
        }
        await pause(delayMs, options.signal);
      }
    }
  }

  /** Returns the stored JSON with the changes that `change` makes to its value. */
  async #changed(entry: Entry, change: (current: T) => Input | Promise<Input>): Promise<{ text: string; output: T }> {
    const { value } = await this.#decode(entry);
    const before = stringify(value ?? null, (what) => what); // change may modify the value
    const changed = await change(value);
    const after = await encodeTyped(this.#schema, changed, cannotStore);
    const text = mergeJson(entry.text(), before, after.text);
    if (text === after.text) {
      return after;
    }
    const output = await validated(this.#schema, parseText(text), cannotStore);
    if (!same(after.output, output, changed)) {
      throw invalid(`${cannotStore}: with the unchanged fields of the key, it would be read back as a different value`);
    }
    return { text, output };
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
