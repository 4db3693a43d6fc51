import type { CallOptions } from "./call.js";
import { FlotillaError } from "./errors.js";
import { classifyFailure } from "./retry-loop.js";

/** The server's limit for the messages or receipts of a request. */
const itemsMax = 1000;
/** A tenant that has exceeded its bandwidth can still send requests of up to 64 KiB. */
const bytesMax = 60 << 10;
/** The size of an item without its data. */
const overheadBytes = 32;

/** @internal Sends one request for all items, and returns their results in order. */
export type Send<Item, Result> = (items: Item[], options: CallOptions) => Promise<readonly Result[]>;

interface Group<Item, Result> {
  readonly options: CallOptions;
  readonly items: Item[];
  readonly calls: PromiseWithResolvers<Result | undefined>[];
  bytes: number;
}

/**
 * @internal Merges the sends or acknowledgements of one tick into one request, which costs both sides much less than
 * a batch of requests. Only calls with the same signal and timeout are merged, so each call keeps its own.
 */
export class Merger {
  /** The groups that still accept items. */
  readonly #open = new Map<string, Group<unknown, unknown>>();

  /** Returns the item's result. Calls with the same key must have equivalent `send` functions. */
  add<Item, Result>(key: string, item: Item, bytes: number, options: CallOptions, send: Send<Item, Result>): Promise<Result | undefined> {
    let group = this.#open.get(key) as Group<Item, Result> | undefined;
    if (group === undefined || !accepts(group, bytes, options)) {
      const opened: Group<Item, Result> = { options, items: [], calls: [], bytes: 0 };
      this.#open.set(key, opened as Group<unknown, unknown>);
      // Test runners' fake timers stop queueMicrotask.
      void Promise.resolve().then(() => {
        this.#open.delete(key);
        return run(opened, send);
      });
      group = opened;
    }
    const call = Promise.withResolvers<Result | undefined>();
    group.items.push(item);
    group.calls.push(call);
    group.bytes += bytes + overheadBytes;
    return call.promise;
  }
}

function accepts<Item, Result>(group: Group<Item, Result>, bytes: number, { signal, timeoutMs }: CallOptions): boolean {
  const fits = group.items.length < itemsMax && group.bytes + bytes <= bytesMax;
  return fits && group.options.signal === signal && group.options.timeoutMs === timeoutMs;
}

/** Sends a group. If the request is rejected, one item may be the cause, so each is then sent alone in the remaining time. */
async function run<Item, Result>({ options, items, calls }: Omit<Group<Item, Result>, "bytes">, send: Send<Item, Result>): Promise<void> {
  const began = performance.now();
  try {
    const results = await send(items, options);
    calls.forEach((call, i) => void call.resolve(results[i]));
  } catch (error) {
    const timeoutMs = (options.timeoutMs ?? Number.POSITIVE_INFINITY) - (performance.now() - began);
    const splits = items.length > 1 && timeoutMs > 0 && isRejection(error);
    calls.forEach((call, i) => {
      if (splits) {
        void run({ options: { ...options, timeoutMs }, items: items.slice(i, i + 1), calls: [call] }, send);
      } else {
        call.reject(error);
      }
    });
  }
}

/** @internal Reports whether a request has certainly not been applied, for a reason other than an outage. */
export function isRejection(error: unknown): boolean {
  return error instanceof FlotillaError && !error.outcomeUnknown && classifyFailure(error) !== "outage";
}
