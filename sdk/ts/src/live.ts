import { anySignal } from "./abort.js";
import type { Keys } from "./bytes.js";
import type { ChangeBatch } from "./change.js";
import type { Connection } from "./connection.js";
import type { Entry } from "./entry.js";
import { FlotillaError, fromCall, report } from "./errors.js";
import type { RangeOptions } from "./kv-options.js";
import { Resource } from "./resource.js";
import type { RetryLoop } from "./retry-loop.js";
import type { ResumeOptions } from "./watch.js";

export interface LiveOptions {
  /** Stops the updates. The entries remain available. */
  readonly signal?: AbortSignal;
  /** The maximum total size of the keys and values. Above it, the copy stops with `TOO_LARGE`. Default: 64 MiB. */
  readonly bytesMax?: number;
  /** Called when an `onChange` listener throws. The entries continue to update. */
  readonly onError?: (error: unknown) => void;
}

/** The part of `KV` that a live copy reads from. */
interface KeySource {
  range(keys: Keys, options: RangeOptions): AsyncIterable<Entry>;
  watchBatches(keys: Keys, options: ResumeOptions): AsyncIterable<ChangeBatch>;
}

const bytesMaxDefault = 64 << 20;

/** A local copy of keys, which stays up to date until it is released. */
export class Live extends Resource {
  readonly #bytesMax: number;
  readonly #onError: ((error: unknown) => void) | undefined;
  #bytes = 0;
  readonly #current = new Map<string, Entry>();
  /** The cached result of `entries`. Each change clears it. */
  #sorted: ReadonlyMap<string, Entry> | undefined;
  #revision = 0n;
  readonly #released = new AbortController();
  readonly #listeners = new Set<(entries: ReadonlyMap<string, Entry>) => void>();

  private constructor({ bytesMax = bytesMaxDefault, onError }: LiveOptions) {
    super();
    this.#bytesMax = bytesMax;
    this.#onError = onError;
  }

  /** @internal */
  static begin(connection: Connection, kv: KeySource, keys: Keys, options: LiveOptions): Promise<Live> {
    const live = new Live(options);
    const end = anySignal(connection.closed, live.#released.signal, options.signal);
    return new Promise((begun, failed) => {
      const follow = async () => {
        const retryLoop = connection.retryLoop();
        let worked = false;
        while (!end.signal.aborted) {
          try {
            await live.#follow(kv, keys, { signal: end.signal, worked }, retryLoop, () => {
              worked = true;
              begun(live);
            });
          } catch (error) {
            // After a long outage, the missed changes may have been compacted. In that case, reload all entries.
            if (fromCall(error).reason !== "REVISION_COMPACTED") {
              throw error;
            }
          }
        }
        throw end.signal.reason;
      };
      follow().catch((error: unknown) => {
        end.leave();
        live.end(error instanceof FlotillaError ? error : undefined);
        failed(error);
      });
    });
  }

  /** The entries, sorted by key. The map is immutable, and each change produces a new map. */
  get entries(): ReadonlyMap<string, Entry> {
    this.#sorted ??= new Map([...this.#current].sort(([, a], [, b]) => compare(a.keyBytes, b.keyBytes)));
    return this.#sorted;
  }

  /** Returns a key's entry, or `undefined` if it does not exist. */
  get(key: string): Entry | undefined {
    return this.#current.get(key);
  }

  /** The revision of the copy. It includes all changes up to this revision. */
  get revision(): bigint {
    return this.#revision;
  }

  /**
   * Calls a listener after each change. The changes of one commit arrive together. Returns a function that removes
   * the listener.
   */
  onChange(changed: (entries: ReadonlyMap<string, Entry>) => void): () => void {
    this.#listeners.add(changed);
    return () => this.#listeners.delete(changed);
  }

  /** Stops the updates. The entries remain available. */
  async release(): Promise<void> {
    this.#released.abort();
    this.end();
  }

  /** Loads all entries, and then applies each change until the signal aborts. */
  async #follow(
    kv: KeySource,
    keys: Keys,
    options: ResumeOptions & { readonly signal: AbortSignal },
    retryLoop: RetryLoop,
    begun: () => void,
  ): Promise<void> {
    const { signal } = options;
    let read = false;
    for await (const { revision, changes } of kv.watchBatches(keys, options)) {
      if (!read) {
        const entries = await retryLoop.retry(signal, () => this.#read(kv, keys, revision, signal));
        this.#current.clear();
        this.#bytes = 0;
        for (const entry of entries) {
          this.#set(entry.key, entry);
        }
      }
      for (const { key, entry } of changes) {
        this.#set(key, entry);
      }
      this.#revision = revision;
      if (!read || changes.length > 0) {
        this.#sorted = undefined;
        for (const changed of this.#listeners) {
          try {
            changed(this.entries);
          } catch (error) {
            report(this.#onError, error);
          }
        }
      }
      read = true;
      begun();
    }
  }

  async #read(kv: KeySource, keys: Keys, revision: bigint, signal: AbortSignal): Promise<Entry[]> {
    const entries: Entry[] = [];
    let bytes = 0;
    for await (const entry of kv.range(keys, { revision, signal })) {
      entries.push(entry);
      bytes += bytesOf(entry);
      this.#check(bytes);
    }
    return entries;
  }

  #set(key: string, entry: Entry | undefined): void {
    this.#bytes += bytesOf(entry) - bytesOf(this.#current.get(key));
    this.#check(this.#bytes);
    if (entry === undefined) {
      this.#current.delete(key);
    } else {
      this.#current.set(key, entry);
    }
  }

  #check(bytes: number): void {
    if (bytes > this.#bytesMax) {
      const advice = "select fewer keys, or increase bytesMax";
      throw FlotillaError.of(`the entries exceed ${this.#bytesMax} bytes: ${advice}`, { reason: "TOO_LARGE" });
    }
  }
}

/** Returns the size of an entry. */
function bytesOf(entry: Entry | undefined): number {
  return entry === undefined ? 0 : entry.keyBytes.length + entry.value.length;
}

/** Orders keys as the server does. */
function compare(a: Uint8Array, b: Uint8Array): number {
  for (let i = 0; i < a.length && i < b.length; i++) {
    const difference = (a[i] ?? 0) - (b[i] ?? 0);
    if (difference !== 0) {
      return difference;
    }
  }
  return a.length - b.length;
}
