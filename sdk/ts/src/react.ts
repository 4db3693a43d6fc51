/**
 * React hooks for live keys and configuration.
 *
 * @module @flotilla/client/react
 */

import { useEffect, useState } from "react";
import { anySignal, onAbort } from "./abort.js";
import type { Keys } from "./bytes.js";
import type { Configs } from "./config.js";
import type { WatchConfigOptions } from "./config-watch.js";
import type { Entry } from "./entry.js";
import { FlotillaError, report } from "./errors.js";
import type { KV } from "./kv.js";
import type { Schema } from "./schema.js";
import { background, equalJitter, exponential, pause } from "./time.js";

/** The initial and maximum delay before retrying a document that failed to load. */
const retryMs = 1000;
const retryMaxMs = 30_000;

/** The result of a hook. */
export interface Shown<T> {
  /** The latest value, or `undefined` until it has loaded. */
  readonly value: T;
  /** Why the value is missing or out of date, or `undefined` if there is no error. */
  readonly error: unknown;
}

/** A value that updates until it is released. */
interface Source<T> {
  read(): Shown<T>;
  onChange(changed: () => void): () => void;
  readonly signal: AbortSignal;
  release(): Promise<void>;
}

/** Subscribes to a value while the component is mounted, and resubscribes when the dependencies change. */
function useSource<T>(
  initial: T,
  begin: (signal: AbortSignal, onUpdate: () => void, failed: (error: unknown) => void) => Promise<Source<T>>,
  dependencies: readonly unknown[],
): Shown<T> {
  const [{ of, shown }, set] = useState({ of: dependencies, shown: { value: initial, error: undefined } as Shown<T> });
  useEffect(() => {
    const show = (next: Shown<T>) => set({ of: dependencies, shown: next });
    const left = new AbortController();
    let held: Source<T> | undefined;
    const update = () => {
      if (held !== undefined && !left.signal.aborted) {
        show(held.read());
      }
    };
    const failed = (error: unknown) => {
      if (!left.signal.aborted) {
        show({ value: initial, error });
      }
    };
    const follow = async () => {
      held = await begin(left.signal, update, failed);
      held.onChange(update);
      held.signal.addEventListener("abort", update);
      update();
    };
    follow().catch(failed);
    return () => {
      left.abort();
      void held?.release();
    };
    // biome-ignore lint/correctness/useExhaustiveDependencies: callers say what it depends on
  }, dependencies);
  // Never return a value that belongs to the previous dependencies.
  return dependencies.every((one, i) => Object.is(one, of[i])) ? shown : { value: initial, error: undefined };
}

/**
 * Returns the current entries by key, and rerenders when they change. Create the client outside the component.
 *
 * ```tsx
 * const { value: flags } = useLive(client.kv, "flags/");
 * return flags?.get("flags/dark-mode")?.text() === "on" ? <Dark /> : <Light />;
 * ```
 */
export function useLive(kv: KV, keys: Keys): Shown<ReadonlyMap<string, Entry> | undefined> {
  const begin = async (signal: AbortSignal): Promise<Source<ReadonlyMap<string, Entry>>> => {
    const live = await kv.live(keys, { signal });
    return {
      read: () => ({ value: live.entries, error: live.lost }),
      onChange: (changed) => live.onChange(changed),
      signal: live.signal,
      release: () => live.release(),
    };
  };
  return useSource<ReadonlyMap<string, Entry> | undefined>(undefined, begin, [kv, text(keys)]);
}

/**
 * Returns the latest valid value of a configuration document, like `Configs.watch`. The options are read when the
 * watch starts. If there is no value and no fallback, it returns the error and keeps retrying.
 */
export function useConfig<T>(
  configs: Configs,
  name: string,
  schema: Schema<T>,
  options: WatchConfigOptions<T> & { readonly fallback: T },
): Shown<T>;
export function useConfig<T>(configs: Configs, name: string, schema: Schema<T>, options?: WatchConfigOptions<T>): Shown<T | undefined>;
export function useConfig<T>(configs: Configs, name: string, schema: Schema<T>, options: WatchConfigOptions<T> = {}): Shown<T | undefined> {
  const begin = async (left: AbortSignal, onUpdate: () => void, failed: (error: unknown) => void): Promise<Source<T>> => {
    const onError = (error: unknown) => {
      report(options.onError, error);
      onUpdate();
    };
    const ending = anySignal(left, options.signal);
    const { signal } = ending;
    const watch = async () => {
      for (let retries = 0; ; retries++) {
        try {
          return await configs.watch(name, schema, { ...options, signal, onError });
        } catch (error) {
          if (signal.aborted || (error instanceof FlotillaError && error.reason === "CLOSED")) {
            ending.leave();
            throw error;
          }
          failed(error);
          await pause(equalJitter(exponential(retryMs, retryMaxMs, retries)), signal, background);
        }
      }
    };
    const watched = await watch();
    onAbort(watched.signal, ending.leave);
    return {
      read: () => ({ value: watched.value, error: watched.error }),
      onChange: (changed) => watched.onChange(changed),
      signal: watched.signal,
      release: () => watched.release(),
    };
  };
  return useSource<T | undefined>(options.fallback, begin, [configs, name, options.subject, text(options.labels)]);
}

/** Serializes a value, so that dependencies are compared by content. */
function text(value: unknown): string {
  return JSON.stringify(value) ?? "";
}
