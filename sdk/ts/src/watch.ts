import { create, toBinary } from "@bufbuild/protobuf";
import { type Keys, keyRange } from "./bytes.js";
import type { Change, ChangeBatch } from "./change.js";
import { type Connection, encoded } from "./connection.js";
import { either, whenEnded } from "./ending.js";
import { Entry } from "./entry.js";
import { type FlotillaError, fromCall } from "./errors.js";
import { type Event, Event_Type, type WatchCreate, WatchCreateSchema, type WatchResponse } from "./gen/flotilla/v1/watch_pb.js";
import type { Lasting } from "./lasting.js";
import type { Position } from "./watches.js";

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
export interface FurtherOptions extends WatchOptions {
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
  options: FurtherOptions,
): AsyncGenerator<ChangeBatch, void, undefined> {
  const state = new Watching(namespace, keys, options);
  const { length } = encoded(() => toBinary(WatchCreateSchema, state.request()));
  const ending = either(connection.closed, options.signal);
  const lasting = connection.lasting(options.worked);
  let begun = false;
  try {
    for await (const batch of watchUntil(connection, state, length + revisionBytes, options, ending.signal, lasting)) {
      if (!begun) {
        begun = true;
        options.began?.(batch.revision);
      }
      yield batch;
    }
  } finally {
    ending.leave();
    lasting.ends();
  }
  if (connection.closed.aborted) {
    throw connection.closed.reason;
  }
}

/** The space to reserve in a request for the start revision and the watch ID. */
const revisionBytes = 32;

async function* watchUntil(
  connection: Connection,
  state: Watching,
  bytes: number,
  options: WatchOptions,
  end: AbortSignal,
  lasting: Lasting,
): AsyncGenerator<ChangeBatch, void, undefined> {
  while (!end.aborted) {
    const seat = connection.watches.begin(state, bytes);
    const leave = whenEnded(end, () => seat.leave());
    let lasts = false; // a stream may start and then be rejected immediately
    try {
      for await (const batch of seat.batches()) {
        if (lasts) {
          lasting.works();
        }
        lasting.begins();
        connection.health.attempted();
        lasts = true;
        yield batch;
      }
    } catch (failure) {
      if (end.aborted) {
        break;
      }
      connection.health.attempted(fromCall(failure));
      await lasting.outlast(failure, end, options.interrupted, seat.chance);
    } finally {
      leave();
      seat.leave(); // also runs when the caller exits the loop
    }
  }
}

/** Tracks the position of a watch across streams. */
class Watching implements Position {
  readonly #namespace: string;
  readonly #keys: Keys;
  readonly #options: WatchOptions;
  /** The next expected revision, or 0 until the watch has started. */
  #next: bigint;
  /** The highest revision that the server has reported. */
  #told = 0n;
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
      resumes: this.#told !== 0n && this.#told + 1n === this.#next,
      prevKv: this.#options.previous ?? false,
      noPut: this.#options.only === "delete",
      noDelete: this.#options.only === "put",
      fragment: true,
      progressNotify: true, // keeps an idle watch ahead of compaction
    });
  }

  /** Returns the batch that a response completes, or undefined if more fragments follow. */
  take(answer: WatchResponse): ChangeBatch | undefined {
    if (answer.canceled) {
      throw new Error("the server canceled the watch");
    }
    if (answer.created) {
      this.#parts = []; // discard fragments from the previous stream
    }
    // A new stream may repeat events that the previous stream has delivered in the meantime.
    this.#parts.push(...answer.events.filter(({ kv }) => kv === undefined || kv.modRevision >= this.#next));
    if (answer.fragment) {
      return undefined;
    }
    if (answer.revision > this.#told) {
      this.#told = answer.revision;
    }
    if (answer.revision >= this.#next) {
      this.#next = answer.revision + 1n;
    }
    const changes = this.#parts.map(changeOf);
    this.#parts = [];
    return { revision: this.#told, changes };
  }
}

function changeOf(event: Event): Change {
  if (event.kv === undefined) {
    throw new Error("the server sent a change without a key");
  }
  const entry = new Entry(event.kv);
  const previous = event.prevKv && new Entry(event.prevKv);
  const { key, revision } = entry;
  return event.type === Event_Type.DELETE ? { type: "delete", key, previous, revision } : { type: "put", key, entry, previous, revision };
}
