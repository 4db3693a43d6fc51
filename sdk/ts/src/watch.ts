import { create, toBinary } from "@bufbuild/protobuf";
import { anySignal, onAbort } from "./abort.js";
import { type Keys, keyRange } from "./bytes.js";
import type { Change, ChangeBatch } from "./change.js";
import { type Connection, encoded } from "./connection.js";
import { Entry } from "./entry.js";
import { type FlotillaError, fromCall } from "./errors.js";
import { type Event, Event_Type, type WatchCreate, WatchCreateSchema, type WatchResponse } from "./gen/flotilla/v1/watch_pb.js";
import type { RetryLoop } from "./retry-loop.js";
import type { Position } from "./watch-mux.js";

export interface WatchOptions {
  /** Stops the watch. The loop then ends without an error. */
  readonly signal?: AbortSignal;
  /** The first revision to deliver. Default: only future changes. */
  readonly from?: bigint;
  /** Includes the previous entry in each change. */
  readonly previous?: boolean;
  /** Delivers only this type of change. Default: both types. */
  readonly only?: Change["type"];
  /** Called each time the watch loses its connection. It resumes automatically, but changes may be delayed. */
  readonly interrupted?: (error: FlotillaError) => void;
  /** Called when the watch has started. All changes after this revision will be delivered. */
  readonly began?: (revision: bigint) => void;
}

/** @internal Options for a watch that may continue an earlier watch. */
export interface ResumeOptions extends WatchOptions {
  /**
   * Whether an earlier watch succeeded. If so, a misconfiguration is retried for a while instead of failing
   * immediately.
   */
  readonly worked?: boolean;
}

/** @internal */
export async function* watch(...watched: Parameters<typeof watchBatches>): AsyncGenerator<Change, void, undefined> {
  for await (const { changes } of watchBatches(...watched)) {
    yield* changes;
  }
}

/** @internal */
export async function* watchBatches(
  connection: Connection,
  namespace: string,
  keys: Keys,
  options: ResumeOptions,
): AsyncGenerator<ChangeBatch, void, undefined> {
  const state = new WatchPosition(namespace, keys, options);
  const { length } = encoded(() => toBinary(WatchCreateSchema, state.request()));
  const ending = anySignal(connection.closed, options.signal);
  const retryLoop = connection.retryLoop(options.worked);
  let begun = false;
  try {
    for await (const batch of watchUntil(connection, state, length + revisionBytes, options, ending.signal, retryLoop)) {
      if (!begun) {
        begun = true;
        options.began?.(batch.revision);
      }
      yield batch;
    }
  } finally {
    ending.leave();
    retryLoop.stop();
  }
  if (connection.closed.aborted) {
    throw connection.closed.reason;
  }
}

/** The space to reserve in a request for the start revision and the watch ID. */
const revisionBytes = 32;

async function* watchUntil(
  connection: Connection,
  state: WatchPosition,
  bytes: number,
  options: WatchOptions,
  end: AbortSignal,
  retryLoop: RetryLoop,
): AsyncGenerator<ChangeBatch, void, undefined> {
  while (!end.aborted) {
    const watcher = connection.watches.begin(state, bytes);
    const leave = onAbort(end, () => watcher.leave());
    let established = false; // a stream may start and then be rejected immediately
    try {
      for await (const batch of watcher.batches()) {
        if (established) {
          retryLoop.succeeded();
        }
        retryLoop.started();
        connection.health.attempted();
        established = true;
        yield batch;
      }
    } catch (failure) {
      if (end.aborted) {
        break;
      }
      connection.health.attempted(fromCall(failure));
      await retryLoop.backOff(failure, end, options.interrupted, watcher.jitter);
    } finally {
      leave();
      watcher.leave(); // also runs when the caller exits the loop
    }
  }
}

/** Tracks the position of a watch across streams. */
class WatchPosition implements Position {
  readonly #namespace: string;
  readonly #keys: Keys;
  readonly #options: WatchOptions;
  /** The next expected revision, or 0 until the watch has started. */
  #next: bigint;
  /** The highest revision that the server has reported. */
  #reported = 0n;
  /** The events of a partially received revision. */
  #parts: Event[] = [];

  constructor(namespace: string, keys: Keys, options: WatchOptions) {
    this.#namespace = namespace;
    this.#keys = keys;
    this.#options = options;
    this.#next = options.from ?? 0n;
  }

  request(): WatchCreate {
    return create(WatchCreateSchema, {
      namespace: this.#namespace,
      target: { case: "range", value: keyRange(this.#keys) },
      startRevision: this.#next,
      resumes: this.#reported !== 0n && this.#reported + 1n === this.#next,
      prevKv: this.#options.previous ?? false,
      noPut: this.#options.only === "delete",
      noDelete: this.#options.only === "put",
      fragment: true,
      progressNotify: true, // keeps an idle watch ahead of compaction
    });
  }

  /** Returns the batch that a response completes, or undefined if more fragments follow. */
  take(response: WatchResponse): ChangeBatch | undefined {
    if (response.canceled) {
      throw new Error("the server canceled the watch");
    }
    if (response.created) {
      this.#parts = []; // discard fragments from the previous stream
    }
    // A new stream may repeat events that the previous stream has delivered in the meantime.
    this.#parts.push(...response.events.filter(({ kv }) => kv === undefined || kv.modRevision >= this.#next));
    if (response.fragment) {
      return undefined;
    }
    if (response.revision > this.#reported) {
      this.#reported = response.revision;
    }
    if (response.revision >= this.#next) {
      this.#next = response.revision + 1n;
    }
    const changes = this.#parts.map(changeOf);
    this.#parts = [];
    return { revision: this.#reported, changes };
  }
}

function changeOf(event: Event): Change {
  if (event.kv === undefined) {
    throw new Error("the server sent a change without a key");
  }
  const entry = new Entry(event.kv);
  const previous = event.prevKv && new Entry(event.prevKv);
  const { key, revision } = entry;
  return event.type === Event_Type.DELETE
    ? { type: "delete", key, previous, revision, ...(event.expired && { expired: true }) }
    : { type: "put", key, entry, previous, revision };
}
