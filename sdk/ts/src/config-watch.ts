import type { Configs, Subject } from "./config.js";
import type { ConfigVersion } from "./config-version.js";
import { either, whenEnded } from "./ending.js";
import { FlotillaError, report } from "./errors.js";
import { Holding } from "./holding.js";
import { type Schema, validated } from "./schema.js";
import { pause } from "./time.js";

/** How long a program waits for the server before it starts with what was saved. */
const startWaitMsDefault = 2000;

/**
 * Where the newest good version is kept, such as a file or `localStorage`:
 *
 * ```ts
 * { load: () => readFile(path, "utf8").catch(() => undefined), save: (text) => writeFile(path, text) }
 * ```
 */
export interface ConfigStore {
  /** Returns what was saved last, if anything was. */
  load(): string | null | undefined | Promise<string | null | undefined>;
  /** Keeps the text in the place of the one before. */
  save(text: string): unknown;
}

export type WatchConfigOptions<T = unknown> = Subject & {
  /** Ends the watch; the value stays. */
  readonly signal?: AbortSignal;
  /** The value while there is no such document, and until one is known. Default: `watch` fails if there is none. */
  readonly fallback?: T;
  /** Keeps the newest good version, so that the program can start while the server is away. Default: nothing does. */
  readonly store?: ConfigStore;
  /**
   * How long to wait for the server before the program starts with the version that was saved, or with the fallback. Default: 2 s.
   * Without either `watch` waits for as long as it takes.
   */
  readonly startWaitMs?: number;
  /** Is told why a version is not good, and an older one holds; or why it could not be saved, or `onChange` failed. */
  readonly onError?: (error: unknown) => void;
};

/** State is a value, and the document's version that it is of. */
interface State<T> {
  readonly value: T;
  readonly version: bigint;
  /** It was saved, or is the fallback, and the server has not confirmed it yet. */
  readonly stale: boolean;
}

/** How many versions are tried if the newest ones are not good. */
const triedMax = 20;

/** The value of a configuration document, which changes while the program runs. */
export class WatchedConfig<T> extends Holding {
  readonly #configs: Configs;
  readonly #name: string;
  readonly #schema: Schema<T>;
  readonly #options: WatchConfigOptions<T>;
  readonly #left = new AbortController();
  readonly #changes = new Set<(value: T) => void>();
  /** There is none only until `begin` has returned. */
  #state: State<T> | undefined;
  #error: unknown;

  private constructor(configs: Configs, name: string, schema: Schema<T>, options: WatchConfigOptions<T>) {
    super();
    this.#configs = configs;
    this.#name = name;
    this.#schema = schema;
    this.#options = options;
  }

  /** @internal */
  static async begin<T>(configs: Configs, name: string, schema: Schema<T>, options: WatchConfigOptions<T>): Promise<WatchedConfig<T>> {
    const watched = new WatchedConfig(configs, name, schema, options);
    try {
      await watched.#start();
      return watched;
    } catch (error) {
      watched.#left.abort();
      throw error;
    }
  }

  /** The newest good value. */
  get value(): T {
    return this.#state?.value as T;
  }

  /** The document's version that the value is of; 0 for the fallback. */
  get version(): bigint {
    return this.#state?.version ?? 0n;
  }

  /** The value is one that was saved, or the fallback, and the server has not confirmed it yet. */
  get stale(): boolean {
    return this.#state?.stale ?? true;
  }

  /** Why the newest version is not good; `undefined` if it is. */
  get error(): unknown {
    return this.#error;
  }

  /** Has a function called with each new value, and returns what ends that. */
  onChange(changed: (value: T) => void): () => void {
    this.#changes.add(changed);
    return () => this.#changes.delete(changed);
  }

  /** Ends the watch; the value stays. */
  async release(): Promise<void> {
    this.#left.abort();
    this.end();
  }

  /** start returns once there is a value: the server's, or another one if that does not come in time. */
  async #start(): Promise<void> {
    const { fallback, signal, startWaitMs = startWaitMsDefault } = this.#options;
    const saved = await this.#load();
    this.#state = saved;
    if (this.#state === undefined && fallback !== undefined) {
      this.#state = { value: fallback, version: 0n, stale: true };
    }
    const waits = new AbortController();
    const ending = either(this.#left.signal, signal);
    whenEnded(this.signal, ending.leave);
    void this.#follow(ending.signal, () => waits.abort());
    const known = either(waits.signal, ending.signal);
    await (this.#state === undefined ? ended(known.signal) : pause(startWaitMs, known.signal));
    known.leave();
    signal?.throwIfAborted();
    if (this.#state === undefined) {
      throw this.#error;
    }
    if (saved === undefined && this.lost?.reason === "INVALID_FIELD") {
      throw this.lost; // no version can ever come, which the fallback would hide
    }
  }

  /** follow takes each version that is served, and tells when the first one is taken. */
  async #follow(signal: AbortSignal, told: () => void): Promise<void> {
    try {
      // Who has a value can wait until a mistake is mended.
      const served = this.#configs.observeFrom([this.#name], { ...this.#options, signal }, this.#state !== undefined);
      for await (const versions of served) {
        await this.#take(versions.get(this.#name));
        told();
      }
      this.end();
    } catch (error) {
      if (!this.signal.aborted) {
        this.#fail(error);
        this.end(error instanceof FlotillaError ? error : undefined);
      }
    } finally {
      told();
    }
  }

  /** take makes a version the value, or the newest one before it that is good. */
  async #take(version: ConfigVersion | undefined): Promise<void> {
    try {
      this.#state = await this.#stateOf(version);
      this.#error = undefined;
    } catch (error) {
      const older = version && (await this.#goodBefore(version.version));
      this.#fail(error);
      if (older === undefined) {
        return; // the value from before stays
      }
      this.#state = older;
    }
    for (const changed of this.#changes) {
      try {
        changed(this.value);
      } catch (error) {
        report(this.#options.onError, error); // the value is good all the same
      }
    }
  }

  #fail(error: unknown): void {
    this.#error = error;
    report(this.#options.onError, error);
  }

  /** goodBefore looks for the newest good version before one that is not; undefined if that is the present value, or cannot be had. */
  async #goodBefore(bad: bigint): Promise<State<T> | undefined> {
    const { version: present = 0n, stale = true } = this.#state ?? {};
    if (!stale && present === bad - 1n) {
      return undefined;
    }
    const call = { signal: this.#left.signal };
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
      // the value stays what it is
    }
    return undefined;
  }

  /** stateOf is what a version makes the value; undefined is that there is none. */
  async #stateOf(version: ConfigVersion | undefined): Promise<State<T>> {
    const { fallback, store, onError } = this.#options;
    if (version === undefined) {
      if (fallback === undefined) {
        throw FlotillaError.of(`there is no configuration document ${JSON.stringify(this.#name)}`, { reason: "CONFIG_NOT_FOUND" });
      }
      return { value: fallback, version: 0n, stale: false };
    }
    const means = version.value();
    const value = await checked(this.#name, version.version, means, this.#schema);
    try {
      await store?.save(JSON.stringify({ name: this.#name, version: String(version.version), means }));
    } catch (error) {
      report(onError, error);
    }
    return { value, version: version.version, stale: false };
  }

  /** load returns what was saved, if that is good. */
  async #load(): Promise<State<T> | undefined> {
    const name = this.#name;
    try {
      const text = await this.#options.store?.load();
      if (text === undefined || text === null) {
        return undefined;
      }
      const saved: unknown = JSON.parse(text);
      if (typeof saved !== "object" || saved === null || !("name" in saved && "version" in saved && "means" in saved)) {
        throw new TypeError("what was saved is no configuration document");
      }
      if (saved.name !== name) {
        throw new TypeError(`what was saved is of the document ${JSON.stringify(saved.name)}`);
      }
      const version = BigInt(String(saved.version));
      return { value: await checked(name, version, saved.means, this.#schema), version, stale: true };
    } catch (error) {
      report(this.#options.onError, error);
      return undefined;
    }
  }
}

/** ended returns once a signal has ended. */
function ended(signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    whenEnded(signal, resolve);
    if (signal.aborted) {
      resolve();
    }
  });
}

function checked<T>(name: string, version: bigint, value: unknown, schema: Schema<T>): Promise<T> {
  return validated(schema, value, `version ${version} of ${JSON.stringify(name)} breaks its schema`);
}
