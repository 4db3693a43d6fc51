import { anySignal, onAbort } from "./abort.js";
import type { CallOptions } from "./call.js";
import type { ConfigVersion, PublishedVersion, Subject } from "./config-version.js";
import { FlotillaError, report } from "./errors.js";
import { json, parseText } from "./json.js";
import { Resource } from "./resource.js";
import { type Schema, validated } from "./schema.js";
import { pause } from "./time.js";

/** How long to wait for the server before starting with the saved version. */
const startWaitMsDefault = 2000;

/**
 * Storage for the latest valid version, such as a file or `localStorage`:
 *
 * ```ts
 * { load: () => readFile(path, "utf8").catch(() => undefined), save: (text) => writeFile(path, text) }
 * ```
 */
export interface ConfigStore {
  /** Returns the most recently saved text, if any. */
  load(): string | null | undefined | Promise<string | null | undefined>;
  /** Saves the text, replacing the previous text. */
  save(text: string): unknown;
}

export type WatchConfigOptions<T = unknown> = Subject & {
  /** Stops the watch. The last value remains available. */
  readonly signal?: AbortSignal;
  /**
   * The value to use while the document does not exist or has not loaded yet. Without it, `watch` fails if the
   * document does not exist.
   */
  readonly fallback?: T;
  /** Saves the latest valid version, so that the application can start during an outage. Default: nothing is saved. */
  readonly store?: ConfigStore;
  /**
   * How long to wait for the server before starting with the saved version or the fallback. If there is neither,
   * `watch` waits indefinitely. Default: 2 s.
   */
  readonly startWaitMs?: number;
  /**
   * Called when a version is invalid and an older version stays in use, when saving fails, or when an `onChange`
   * listener throws.
   */
  readonly onError?: (error: unknown) => void;
};

/** @internal How a watch has handled its document. */
export interface Report {
  readonly name: string;
  readonly version: bigint;
  readonly rejectedVersion?: bigint;
  readonly error?: string;
}

/** The server keeps only the first 1 KiB of a reported error. */
const reportedErrorMax = 1024;

/** The part of `Configs` that a watch reads from. */
interface ConfigSource {
  get(name: string, options: CallOptions & { readonly version: bigint }): Promise<ConfigVersion | undefined>;
  history(name: string, options: CallOptions): AsyncIterable<PublishedVersion>;
  observeFrom(
    names: readonly string[],
    options: Subject & { readonly signal?: AbortSignal },
    worked: boolean,
    report: (stopped: boolean) => Report,
  ): AsyncIterable<ReadonlyMap<string, ConfigVersion>>;
}

/** A value and the document version that it came from. */
interface State<T> {
  readonly value: T;
  readonly version: bigint;
  /** Whether the value is a saved version or the fallback, and has not been confirmed by the server yet. */
  readonly stale: boolean;
}

/** The maximum number of older versions to try when the latest version is invalid. */
const triedMax = 20;

/** The value of a configuration document, which updates automatically. */
export class WatchedConfig<T> extends Resource {
  readonly #configs: ConfigSource;
  readonly #name: string;
  readonly #schema: Schema<T>;
  readonly #options: WatchConfigOptions<T>;
  readonly #released = new AbortController();
  readonly #listeners = new Set<(value: T) => void>();
  /** Always set once `begin` has returned. */
  #state: State<T> | undefined;
  #error: unknown;
  /** Set if the served version is invalid. */
  #rejection: Pick<Report, "rejectedVersion" | "error"> | undefined;

  private constructor(configs: ConfigSource, name: string, schema: Schema<T>, options: WatchConfigOptions<T>) {
    super();
    this.#configs = configs;
    this.#name = name;
    this.#schema = schema;
    this.#options = options;
  }

  /** @internal */
  static async begin<T>(configs: ConfigSource, name: string, schema: Schema<T>, options: WatchConfigOptions<T>): Promise<WatchedConfig<T>> {
    const watched = new WatchedConfig(configs, name, schema, options);
    try {
      await watched.#start();
      return watched;
    } catch (error) {
      watched.#released.abort();
      throw error;
    }
  }

  /** The latest valid value. */
  get value(): T {
    return this.#state?.value as T;
  }

  /** The document version that the value came from, or 0 for the fallback. */
  get version(): bigint {
    return this.#state?.version ?? 0n;
  }

  /** Whether the value is a saved version or the fallback, and has not been confirmed by the server yet. */
  get stale(): boolean {
    return this.#state?.stale ?? true;
  }

  /** Why the latest version is invalid, or `undefined` if it is valid. */
  get error(): unknown {
    return this.#error;
  }

  /** Calls a listener with each new value. Returns a function that removes the listener. */
  onChange(changed: (value: T) => void): () => void {
    this.#listeners.add(changed);
    return () => this.#listeners.delete(changed);
  }

  /** Stops the watch. The last value remains available. */
  async release(): Promise<void> {
    this.#released.abort();
    this.end();
  }

  /** Waits for the first value. Uses the saved version or the fallback if the server does not respond in time. */
  async #start(): Promise<void> {
    const { fallback, signal, startWaitMs = startWaitMsDefault } = this.#options;
    const saved = await this.#load();
    this.#state = saved;
    if (this.#state === undefined && fallback !== undefined) {
      this.#state = { value: fallback, version: 0n, stale: true };
    }
    const waits = new AbortController();
    const ending = anySignal(this.#released.signal, signal);
    onAbort(this.signal, ending.leave);
    void this.#follow(ending.signal, () => waits.abort());
    const known = anySignal(waits.signal, ending.signal);
    await (this.#state === undefined ? ended(known.signal) : pause(startWaitMs, known.signal));
    known.leave();
    signal?.throwIfAborted();
    if (this.#state === undefined) {
      throw this.#error;
    }
    if (saved === undefined && this.lost?.reason === "INVALID_FIELD") {
      throw this.lost; // the fallback would hide that no version can ever arrive
    }
  }

  /** Applies each version that is served, and calls `onLoaded` afterwards. */
  async #follow(signal: AbortSignal, onLoaded: () => void): Promise<void> {
    try {
      // A watch that already has a value can wait for a misconfiguration to be fixed.
      const worked = this.#state !== undefined;
      // The next request is made after `#apply` has returned, so a report never precedes the validation.
      const status = (stopped: boolean) => {
        const relevant = !stopped || this.#state === undefined; // a rejection outlasts the watch only if it has made the watch fail
        return { name: this.#name, version: this.version, ...(relevant && this.#rejection) };
      };
      const served = this.#configs.observeFrom([this.#name], { ...this.#options, signal }, worked, status);
      for await (const versions of served) {
        await this.#apply(versions.get(this.#name));
        onLoaded();
      }
      this.end();
    } catch (error) {
      if (!this.signal.aborted) {
        this.#fail(error);
        this.end(error instanceof FlotillaError ? error : undefined);
      }
    } finally {
      onLoaded();
    }
  }

  /** Sets the value from a version or, if that version is invalid, from the latest valid version before it. */
  async #apply(version: ConfigVersion | undefined): Promise<void> {
    try {
      this.#state = await this.#stateOf(version);
      this.#error = undefined;
      this.#rejection = undefined;
    } catch (error) {
      const text = error instanceof Error ? error.message : String(error);
      this.#rejection = version && { rejectedVersion: version.version, error: text.slice(0, reportedErrorMax) };
      const older = version && (await this.#latestValidBefore(version.version));
      this.#fail(error);
      if (older === undefined) {
        return; // keep the previous value
      }
      this.#state = older;
    }
    for (const changed of this.#listeners) {
      try {
        changed(this.value);
      } catch (error) {
        report(this.#options.onError, error); // the value is still valid
      }
    }
  }

  #fail(error: unknown): void {
    this.#error = error;
    report(this.#options.onError, error);
  }

  /**
   * Finds the latest valid version before an invalid one. Returns undefined if it is already in use or cannot be
   * loaded.
   */
  async #latestValidBefore(bad: bigint): Promise<State<T> | undefined> {
    const { version: present = 0n, stale = true } = this.#state ?? {};
    if (!stale && present === bad - 1n) {
      return undefined;
    }
    const call = { signal: this.#released.signal };
    try {
      let tried = 0;
      for await (const { version, aborted } of this.#configs.history(this.#name, call)) {
        if ((!stale && version <= present) || tried === triedMax) {
          return undefined;
        }
        if (version < bad && !aborted) {
          tried++;
          const found = await this.#configs.get(this.#name, { ...call, version });
          const state = found && (await this.#stateOf(found).catch(() => undefined));
          if (state !== undefined) {
            return state;
          }
        }
      }
    } catch {
      // Keep the current value.
    }
    return undefined;
  }

  /** Validates and saves a version. An undefined version means that the document does not exist. */
  async #stateOf(version: ConfigVersion | undefined): Promise<State<T>> {
    const { fallback, store, onError } = this.#options;
    if (version === undefined) {
      if (fallback === undefined) {
        throw FlotillaError.of(`configuration document ${JSON.stringify(this.#name)} not found`, { reason: "CONFIG_NOT_FOUND" });
      }
      return { value: fallback, version: 0n, stale: false };
    }
    const value = await checked(this.#name, version.version, version.value(), this.#schema);
    try {
      await store?.save(json({ name: this.#name, version: String(version.version), means: version.value() }));
    } catch (error) {
      report(onError, error);
    }
    return { value, version: version.version, stale: false };
  }

  /** Returns the saved version if it is valid. */
  async #load(): Promise<State<T> | undefined> {
    const name = this.#name;
    try {
      const text = await this.#options.store?.load();
      if (text === undefined || text === null) {
        return undefined;
      }
      const saved = parseText(text);
      if (typeof saved !== "object" || saved === null || !("name" in saved && "version" in saved && "means" in saved)) {
        throw new TypeError("the saved data is not a configuration document");
      }
      if (saved.name !== name) {
        throw new TypeError(`the saved data belongs to another document, ${JSON.stringify(saved.name)}`);
      }
      const version = BigInt(String(saved.version));
      return { value: await checked(name, version, saved.means, this.#schema), version, stale: true };
    } catch (error) {
      report(this.#options.onError, error);
      return undefined;
    }
  }
}

/** Resolves when the signal aborts. */
function ended(signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    onAbort(signal, resolve);
    if (signal.aborted) {
      resolve();
    }
  });
}

function checked<T>(name: string, version: bigint, value: unknown, schema: Schema<T>): Promise<T> {
  return validated(schema, value, `version ${version} of ${JSON.stringify(name)} does not match the schema`);
}
