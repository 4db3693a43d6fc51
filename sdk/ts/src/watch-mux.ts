import { create } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { anySignal } from "./abort.js";
import type { Caller } from "./call.js";
import type { ChangeBatch } from "./change.js";
import { fromCall, fromMessage } from "./errors.js";
import {
  type WatchCreate,
  WatchManyRequestSchema,
  WatchOneRequestSchema,
  type WatchResponse,
  WatchService,
} from "./gen/flotilla/v1/watch_pb.js";
import { background } from "./time.js";

/** A stream is closed after this long without a message. The server sends one every 10 to 15 s. */
const silenceMs = 45_000;
/** How long to collect new watches before opening a stream. */
const collectMs = 3;
/** The maximum time that new watches wait for the previous stream to start. */
const beginMs = 1000;
/** The server's request limits, with a margin for overhead. */
const watchesMax = 1000;
const bytesMax = 3 << 20;
/** The buffer limit of a watch, not counting one batch. A watch that exceeds it leaves its stream. */
const waitingBytesMax = 1 << 20;
/** A stream is reopened after it has received this much data for watches that have left it. */
const wastedBytesMax = 1 << 20;
/** The approximate size of an event, excluding its keys and values. */
const eventBytes = 200;

/** The maximum and minimum time that the server is given to stop counting the watches of a closed stream. */
const noticeMs = 1000;
const noticeMinMs = 25;

/** Captured at load time, so that fake timers in tests do not affect it. */
const realSetTimeout = setTimeout;

function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => void realSetTimeout(resolve, ms));
}

/** The tenant limits that can be reached only because of how streams are shared. See `WatchMux`. */
const watchesLimit = "watches_max";
const streamsLimit = "watch_streams_max";

/** The position of a watch, which builds the request that resumes it. */
export interface Position {
  request(): WatchCreate;
  /**
   * Returns the batch that a response completes, or undefined if more fragments follow. Throws if the watch was
   * canceled.
   */
  take(response: WatchResponse): ChangeBatch | undefined;
}

/**
 * Multiplexes a client's watches over a few streams. HTTP/2 allows only a few hundred streams per connection, and
 * browsers open only six HTTP/1.1 connections per site.
 *
 * Watches cannot be added to an open stream. Most watches therefore stay on a settled stream, while a young stream
 * is reopened for new watches. Once the total number of watch starts on young streams reaches the size of the
 * settled stream, the streams are merged. As a result, n simultaneous watches start once each, and n sequential
 * watches cause about n^1.5 starts. A full settled stream is left alone, and another is opened.
 *
 * A watch leaves its old stream only after it has started on the new stream, so a failure to start does not affect
 * it.
 *
 * The server counts a canceled watch until its stream closes. If a new watch hits a tenant limit, the streams that
 * waste quota are closed, and their watches restart before the new watches.
 */
export class WatchMux {
  readonly #connection: Caller;
  /** Whether the server is known not to support shared streams. */
  readonly #neverShare: boolean;
  /** Whether each watch uses its own stream. It is reset after a disconnect, because the next server may differ. */
  #unshared: boolean;
  readonly #joining = new Set<Watcher>();
  #collecting = false;
  readonly #streams = new Set<Stream>();
  /** The most recently opened stream. */
  #last: Stream | undefined;
  /** The number of watch starts on young streams since the last merge. */
  #begun = 0;
  /** The limit that rejected a watch which is now waiting for quota. */
  #exceededLimit: string | undefined;
  /** When streams were last closed to free quota. */
  #freedQuotaAt = Number.NEGATIVE_INFINITY;

  constructor(connection: Caller, unshared = false) {
    this.#connection = connection;
    this.#neverShare = unshared;
    this.#unshared = unshared;
  }

  /** Starts a watch from its position. `bytes` is the size of its request. */
  begin(position: Position, bytes: number): Watcher {
    const watcher = new Watcher(position, bytes);
    this.#join([watcher]);
    return watcher;
  }

  #join(watchers: readonly Watcher[]): void {
    if (this.#unshared) {
      for (const watcher of watchers) {
        this.#open([watcher], false);
      }
      return;
    }
    for (const watcher of watchers) {
      this.#joining.add(watcher);
    }
    if (!this.#collecting) {
      this.#collecting = true;
      void this.#collect();
    }
  }

  async #collect(): Promise<void> {
    while (this.#joining.size > 0) {
      await sleep(collectMs);
      await this.#last?.begun; // otherwise, a steady flow of new watches would prevent any from starting
      if (this.#exceededLimit !== undefined) {
        await this.#freeQuota(this.#exceededLimit);
        continue;
      }
      const joining = [...this.#joining].filter((watcher) => !watcher.over);
      this.#joining.clear();
      if (this.#unshared) {
        this.#join(joining);
      } else if (joining.length > 0) {
        this.#arrange(joining);
      }
    }
    this.#collecting = false;
  }

  #arrange(joining: readonly Watcher[]): void {
    const streams = [...this.#streams].map((stream) => ({ settled: stream.settled, watchers: stream.watchers() }));
    const young = new Set([...streams.flatMap(({ settled, watchers }) => (settled ? [] : watchers)), ...joining]);
    const settled = streams.flatMap((stream) => (stream.settled && stream.watchers.length < watchesMax ? stream.watchers : []));
    this.#begun += young.size;
    const requests = requestsOf(young);
    if (this.#begun < settled.length && requests.length === 1) {
      this.#open([...young], false);
      return;
    }
    this.#begun = 0;
    for (const watchers of requestsOf(new Set([...settled, ...young]))) {
      this.#open(watchers, true);
    }
  }

  /** Retries a rejected watch if quota may become available soon, and fails it otherwise. */
  #reject(watcher: Watcher, failure: unknown): void {
    const { limit } = fromCall(failure).metadata;
    const full = !this.#unshared && (limit === watchesLimit || limit === streamsLimit);
    if (full && (this.#freeingQuota || this.#reclaimable(limit, [watcher]).length > 0)) {
      this.#exceededLimit = limit;
      this.#join([watcher]);
    } else {
      watcher.fail(failure);
    }
  }

  /** Whether the server may still count streams that were closed to free quota. */
  get #freeingQuota(): boolean {
    return performance.now() - this.#freedQuotaAt < noticeMs;
  }

  /** Returns the streams that can be closed to free quota. */
  #reclaimable(limit: string, joining: Iterable<Watcher>): Stream[] {
    const open = [...this.#streams].filter((stream) => stream.open);
    if (limit === watchesLimit) {
      return open.filter(({ left }) => left > 0);
    }
    return requestsOf([...open.flatMap((stream) => stream.watchers()), ...joining]).length <= open.length ? open : [];
  }

  /**
   * Frees quota and restarts watches, one request at a time. Established watches go first, so that new watches
   * cannot displace them.
   */
  async #freeQuota(limit: string): Promise<void> {
    if (!this.#freeingQuota) {
      for (const stream of this.#reclaimable(limit, this.#joining)) {
        this.#streams.delete(stream);
        for (const watcher of stream.close()) {
          this.#joining.add(watcher);
        }
      }
      this.#freedQuotaAt = performance.now();
    }
    await sleep(Math.max(noticeMinMs, performance.now() - this.#freedQuotaAt));
    const joining = [...this.#joining].filter((watcher) => !watcher.over).sort((a, b) => Number(b.hasStarted) - Number(a.hasStarted));
    this.#joining.clear();
    this.#exceededLimit = undefined;
    for (const request of requestsOf(joining)) {
      const watchers = request.filter((watcher) => !watcher.over); // some may have been canceled in the meantime
      if (this.#exceededLimit !== undefined) {
        this.#join(watchers);
      } else if (watchers.length > 0) {
        this.#open(watchers, true);
        await this.#last?.begun;
      }
    }
  }

  #open(watchers: readonly Watcher[], settled: boolean): void {
    const stream = new Stream(
      watchers,
      settled,
      (left) => this.#join(left),
      (watcher, failure) => this.#reject(watcher, failure),
    );
    this.#streams.add(stream);
    this.#last = stream;
    void stream.run(this.#connection).then((failure) => this.#ended(stream, failure));
  }

  #ended(stream: Stream, failure: unknown): void {
    this.#streams.delete(stream);
    const watchers = stream.close();
    if (stream.shared && failure instanceof ConnectError && failure.code === Code.Unimplemented) {
      this.#unshared = true;
      this.#join(watchers);
      return;
    }
    if (watchers.length > 0 && fromCall(failure).reason === "UNREACHABLE") {
      this.#unshared = this.#neverShare;
    }
    for (const watcher of watchers) {
      this.#reject(watcher, failure);
    }
  }
}

/** Splits watches into as few requests as possible. */
function requestsOf(watchers: Iterable<Watcher>): Watcher[][] {
  const requests: Watcher[][] = [];
  let request: Watcher[] = [];
  let bytes = 0;
  for (const watcher of watchers) {
    if (request.length === 0 || request.length === watchesMax || bytes + watcher.bytes > bytesMax) {
      request = [];
      requests.push(request);
      bytes = 0;
    }
    request.push(watcher);
    bytes += watcher.bytes;
  }
  return requests;
}

/** A watch's slot on a stream. */
interface Slot {
  readonly stream: Stream;
  readonly id: bigint;
  /** The requested start revision, or 0 for future changes only. */
  readonly from: bigint;
}

/** Buffers a watch's batches and tracks its stream, until the next failure. A slow reader never blocks the stream. */
export class Watcher {
  readonly position: Position;
  readonly bytes: number;
  /** Whether it has stopped accepting responses. */
  over = false;
  /** Shared by all watches on a stream, so that they reconnect together after a failure. */
  jitter = Math.random();
  #failure: { readonly error: unknown } | undefined;
  #waiting: { readonly batch: ChangeBatch; readonly bytes: number }[] = [];
  #waitingBytes = 0;
  /** The size of the partially received revision. */
  #partBytes = 0;
  /** The slot that currently delivers its responses. */
  #slot: Slot | undefined;
  /** The slot to switch to once the watch has started there. */
  #next: Slot | undefined;
  /** Whether the watch has started on any stream. */
  hasStarted = false;
  #wake = () => {};

  constructor(position: Position, bytes: number) {
    this.position = position;
    this.bytes = bytes;
  }

  /** Offers the watch a slot on another stream. */
  offer(slot: Slot): void {
    this.#decline();
    if (this.#slot === undefined) {
      this.#slot = slot;
    } else {
      this.#next = slot;
    }
  }

  /** Declines the offered slot. */
  #decline(): void {
    const declined = this.#next;
    this.#next = undefined;
    declined?.stream.drop(declined.id);
  }

  /** Removes the slot on a closed stream. */
  withdraw(stream: Stream): void {
    if (this.isOn(stream)) {
      this.#slot = undefined;
    }
    if (this.#slot === undefined || this.#next?.stream === stream) {
      this.#decline();
    }
  }

  /** Whether it has a slot. */
  get hasSlot(): boolean {
    return this.#slot !== undefined;
  }

  isOn(stream: Stream): boolean {
    return this.#slot?.stream === stream;
  }

  /** Handles a response from the current or the offered stream. */
  receive(stream: Stream, response: WatchResponse): void {
    if (this.#next?.stream === stream) {
      // Only the current stream can cancel the watch. Also stay there if the watch started after this slot was
      // requested.
      if (response.canceled || (this.#next.from === 0n && this.hasStarted)) {
        this.#decline();
        return;
      }
      const left = this.#slot;
      this.#slot = this.#next;
      this.#next = undefined;
      left?.stream.drop(left.id);
    }
    this.hasStarted = true;
    this.#take(response);
  }

  #take(response: WatchResponse): void {
    let batch: ChangeBatch | undefined;
    if (response.created) {
      this.#partBytes = 0; // discard fragments from the previous stream
    }
    try {
      batch = this.position.take(response);
    } catch (error) {
      this.fail(error);
      return;
    }
    this.#partBytes += bytesOf(response);
    if (batch === undefined || this.over) {
      return;
    }
    if (batch.changes.length === 0 && this.#waiting.at(-1)?.batch.changes.length === 0) {
      this.#waitingBytes -= this.#waiting.pop()?.bytes ?? 0; // the new progress notification replaces it
    }
    this.#waiting.push({ batch, bytes: this.#partBytes });
    this.#waitingBytes += this.#partBytes;
    this.#partBytes = 0;
    if (this.#waitingBytes > waitingBytesMax && this.#waiting.length > 1) {
      this.#end(); // the reader resumes from here after draining the buffer
    }
    this.#wake();
  }

  /** Delivers an error to the reader, after the buffered batches. */
  fail(error: unknown): void {
    this.#failure = { error };
    this.#end();
  }

  /** Stops the watch and discards its buffer. */
  leave(): void {
    this.#waiting = [];
    this.#end();
  }

  #end(): void {
    if (!this.over) {
      this.over = true;
      for (const slot of [this.#slot, this.#next]) {
        slot?.stream.drop(slot.id);
      }
    }
    this.#wake();
  }

  /** Yields the batches. It returns normally after `leave`, or once a slow reader has drained an overflowed buffer. */
  async *batches(): AsyncGenerator<ChangeBatch, void, undefined> {
    for (;;) {
      const next = this.#waiting.shift();
      if (next !== undefined) {
        this.#waitingBytes -= next.bytes;
        yield next.batch;
      } else if (this.#failure !== undefined) {
        throw this.#failure.error;
      } else if (this.over) {
        return;
      } else {
        await new Promise<void>((resolve) => {
          this.#wake = resolve;
        });
      }
    }
  }
}

function bytesOf({ events }: WatchResponse): number {
  return events.reduce((sum, { kv, prevKv }) => {
    const previous = prevKv === undefined ? 0 : prevKv.key.length + prevKv.value.length;
    return sum + eventBytes + previous + (kv === undefined ? 0 : kv.key.length + kv.value.length);
  }, 0);
}

/** A stream with a fixed set of watches. It closes when the last watch leaves. */
class Stream {
  readonly settled: boolean;
  readonly shared: boolean;
  /** Resolves when every watch has a response, or after a timeout. */
  readonly begun: Promise<void>;
  /** The watches by ID, including those that are still moving from another stream. */
  readonly #watchers = new Map<bigint, Watcher>();
  readonly #creates: WatchCreate[];
  readonly #starting: Set<bigint>;
  readonly #end = new AbortController();
  readonly #renew: (watchers: readonly Watcher[]) => void;
  readonly #reject: (watcher: Watcher, failure: unknown) => void;
  /** The number of watches that the server counts. */
  #counted: number;
  #accepted = false;
  #allBegun = () => {};
  #wastedBytes = 0;

  /**
   * `renew` moves the watches to another stream when too much data arrives for watches that have left. `reject`
   * handles watches that the server rejects.
   */
  constructor(
    watchers: readonly Watcher[],
    settled: boolean,
    renew: (watchers: readonly Watcher[]) => void,
    reject: (watcher: Watcher, failure: unknown) => void,
  ) {
    this.settled = settled;
    this.shared = watchers.length > 1;
    this.#counted = watchers.length;
    this.#renew = renew;
    this.#reject = reject;
    const jitter = Math.random();
    this.#creates = watchers.map((watcher, i) => {
      const id = BigInt(i + 1);
      const request = Object.assign(watcher.position.request(), { watchId: id });
      this.#watchers.set(id, watcher);
      watcher.offer({ stream: this, id, from: request.startRevision });
      watcher.jitter = jitter;
      return request;
    });
    this.#starting = new Set(this.#watchers.keys());
    this.begun = new Promise((resolve) => {
      const late = background(resolve, beginMs);
      this.#allBegun = () => {
        clearTimeout(late);
        resolve();
      };
    });
  }

  /** Whether the server has accepted the stream and it still has watches. */
  get open(): boolean {
    return this.#accepted && this.#watchers.size > 0;
  }

  /** The number of watches that have left, but that the server still counts. */
  get left(): number {
    return this.#counted - this.#watchers.size;
  }

  /** Returns the watches that currently receive from this stream. */
  watchers(): Watcher[] {
    return [...this.#watchers.values()].filter((watcher) => watcher.isOn(this));
  }

  /** Removes a watch, and closes the stream if it was the last. */
  drop(id: bigint): void {
    this.#watchers.delete(id);
    this.#markStarted(id);
    if (this.#watchers.size === 0) {
      this.#end.abort();
    }
  }

  /** Closes the stream, and returns the watches that have no other stream. */
  close(): Watcher[] {
    const watchers = [...this.#watchers.values()];
    this.#watchers.clear();
    this.#allBegun();
    this.#end.abort();
    return watchers.filter((watcher) => {
      watcher.withdraw(this);
      return !watcher.hasSlot;
    });
  }

  /** Runs the stream, and returns the error that ended it. */
  async run({ transport, closed }: Caller): Promise<unknown> {
    const ending = anySignal(closed, this.#end.signal);
    try {
      const response = this.shared
        ? await transport.stream(WatchService.method.watchMany, ending.signal, undefined, undefined, once(this.#requestMany()))
        : await transport.stream(WatchService.method.watchOne, ending.signal, undefined, undefined, once(this.#requestOne()));
      for await (const { watch } of withIdleTimeout<{ watch?: WatchResponse | undefined }>(response.message, this.#end)) {
        if (watch !== undefined) {
          this.#take(watch);
        }
      }
      return new Error("the watch stream ended unexpectedly");
    } catch (error) {
      return error;
    } finally {
      ending.leave();
    }
  }

  #requestMany() {
    return create(WatchManyRequestSchema, { watches: this.#creates.splice(0) });
  }

  #requestOne() {
    const [watch] = this.#creates.splice(0);
    return create(WatchOneRequestSchema, watch && { watch });
  }

  #take(response: WatchResponse): void {
    const id = this.shared ? response.watchId : 1n;
    const watcher = this.#watchers.get(id);
    if (response.canceled) {
      this.#counted--;
    } else {
      this.#accepted = true;
    }
    if (watcher !== undefined) {
      if (response.error !== undefined && watcher.isOn(this)) {
        watcher.withdraw(this);
        this.drop(id);
        this.#reject(watcher, fromMessage(response.error));
      } else {
        watcher.receive(this, response);
        this.#markStarted(id);
      }
      return;
    }
    this.#wastedBytes += bytesOf(response);
    if (this.#wastedBytes > wastedBytesMax) {
      this.#wastedBytes = 0;
      this.#renew(this.watchers());
    }
  }

  #markStarted(id: bigint): void {
    if (this.#starting.delete(id) && this.#starting.size === 0) {
      this.#allBegun();
    }
  }
}

async function* once<T>(message: T): AsyncGenerator<T> {
  yield message;
}

/** Forwards messages, and aborts the stream if it is silent for too long. */
async function* withIdleTimeout<T>(messages: AsyncIterable<T>, end: AbortController): AsyncGenerator<T> {
  const next = messages[Symbol.asyncIterator]();
  for (;;) {
    const late = setTimeout(() => end.abort(new Error("the watch stream timed out waiting for the server")), silenceMs);
    let result: IteratorResult<T>;
    try {
      result = await next.next();
    } finally {
      clearTimeout(late);
    }
    if (result.done) {
      return;
    }
    yield result.value;
  }
}
