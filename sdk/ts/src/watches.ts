import { create } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import type { Caller } from "./call.js";
import type { ChangeBatch } from "./change.js";
import { either } from "./ending.js";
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
const gatherMs = 3;
/** The maximum time that new watches wait for the previous stream to start. */
const beginMs = 1000;
/** The server's request limits, with a margin for overhead. */
const watchesMax = 1000;
const bytesMax = 3 << 20;
/** The buffer limit of a watch, not counting one batch. A watch that exceeds it leaves its stream. */
const waitingBytesMax = 1 << 20;
/** A stream is reopened after it has received this much data for watches that have left it. */
const vainBytesMax = 1 << 20;
/** The approximate size of an event, excluding its keys and values. */
const eventBytes = 200;

/** The maximum and minimum time that the server is given to stop counting the watches of a closed stream. */
const noticeMs = 1000;
const noticeMinMs = 25;

/** Captured at load time, so that fake timers in tests do not affect it. */
const later = setTimeout;

function rest(ms: number): Promise<void> {
  return new Promise((resolve) => void later(resolve, ms));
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
  take(answer: WatchResponse): ChangeBatch | undefined;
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
export class Watches {
  readonly #connection: Caller;
  /** Whether the server is known not to support shared streams. */
  readonly #never: boolean;
  /** Whether each watch uses its own stream. It is reset after a disconnect, because the next server may differ. */
  #apart: boolean;
  readonly #joining = new Set<Seat>();
  #gathering = false;
  readonly #streams = new Set<Stream>();
  /** The most recently opened stream. */
  #last: Stream | undefined;
  /** The number of watch starts on young streams since the last merge. */
  #begun = 0;
  /** The limit that rejected a watch which is now waiting for quota. */
  #short: string | undefined;
  /** When streams were last closed to free quota. */
  #madeRoomAt = Number.NEGATIVE_INFINITY;

  constructor(connection: Caller, apart = false) {
    this.#connection = connection;
    this.#never = apart;
    this.#apart = apart;
  }

  /** Starts a watch from its position. `bytes` is the size of its request. */
  begin(position: Position, bytes: number): Seat {
    const seat = new Seat(position, bytes);
    this.#join([seat]);
    return seat;
  }

  #join(seats: readonly Seat[]): void {
    if (this.#apart) {
      for (const seat of seats) {
        this.#open([seat], false);
      }
      return;
    }
    for (const seat of seats) {
      this.#joining.add(seat);
    }
    if (!this.#gathering) {
      this.#gathering = true;
      void this.#gather();
    }
  }

  async #gather(): Promise<void> {
    while (this.#joining.size > 0) {
      await rest(gatherMs);
      await this.#last?.begun; // otherwise, a steady flow of new watches would prevent any from starting
      if (this.#short !== undefined) {
        await this.#makeRoom(this.#short);
        continue;
      }
      const joining = [...this.#joining].filter((seat) => !seat.over);
      this.#joining.clear();
      if (this.#apart) {
        this.#join(joining);
      } else if (joining.length > 0) {
        this.#arrange(joining);
      }
    }
    this.#gathering = false;
  }

  #arrange(joining: readonly Seat[]): void {
    const streams = [...this.#streams].map((stream) => ({ settled: stream.settled, seats: stream.seats() }));
    const young = new Set([...streams.flatMap(({ settled, seats }) => (settled ? [] : seats)), ...joining]);
    const settled = streams.flatMap((stream) => (stream.settled && stream.seats.length < watchesMax ? stream.seats : []));
    this.#begun += young.size;
    const requests = requestsOf(young);
    if (this.#begun < settled.length && requests.length === 1) {
      this.#open([...young], false);
      return;
    }
    this.#begun = 0;
    for (const seats of requestsOf(new Set([...settled, ...young]))) {
      this.#open(seats, true);
    }
  }

  /** Retries a rejected watch if quota may become available soon, and fails it otherwise. */
  #refuse(seat: Seat, failure: unknown): void {
    const { limit } = fromCall(failure).metadata;
    const full = !this.#apart && (limit === watchesLimit || limit === streamsLimit);
    if (full && (this.#makingRoom || this.#vain(limit, [seat]).length > 0)) {
      this.#short = limit;
      this.#join([seat]);
    } else {
      seat.fail(failure);
    }
  }

  /** Whether the server may still count streams that were closed to free quota. */
  get #makingRoom(): boolean {
    return performance.now() - this.#madeRoomAt < noticeMs;
  }

  /** Returns the streams that can be closed to free quota. */
  #vain(limit: string, joining: Iterable<Seat>): Stream[] {
    const open = [...this.#streams].filter((stream) => stream.open);
    if (limit === watchesLimit) {
      return open.filter(({ left }) => left > 0);
    }
    return requestsOf([...open.flatMap((stream) => stream.seats()), ...joining]).length <= open.length ? open : [];
  }

  /**
   * Frees quota and restarts watches, one request at a time. Established watches go first, so that new watches
   * cannot displace them.
   */
  async #makeRoom(limit: string): Promise<void> {
    if (!this.#makingRoom) {
      for (const stream of this.#vain(limit, this.#joining)) {
        this.#streams.delete(stream);
        for (const seat of stream.close()) {
          this.#joining.add(seat);
        }
      }
      this.#madeRoomAt = performance.now();
    }
    await rest(Math.max(noticeMinMs, performance.now() - this.#madeRoomAt));
    const joining = [...this.#joining].filter((seat) => !seat.over).sort((a, b) => Number(b.heard) - Number(a.heard));
    this.#joining.clear();
    this.#short = undefined;
    for (const request of requestsOf(joining)) {
      const seats = request.filter((seat) => !seat.over); // some may have been canceled in the meantime
      if (this.#short !== undefined) {
        this.#join(seats);
      } else if (seats.length > 0) {
        this.#open(seats, true);
        await this.#last?.begun;
      }
    }
  }

  #open(seats: readonly Seat[], settled: boolean): void {
    const stream = new Stream(
      seats,
      settled,
      (left) => this.#join(left),
      (seat, failure) => this.#refuse(seat, failure),
    );
    this.#streams.add(stream);
    this.#last = stream;
    void stream.run(this.#connection).then((failure) => this.#ended(stream, failure));
  }

  #ended(stream: Stream, failure: unknown): void {
    this.#streams.delete(stream);
    const seats = stream.close();
    if (stream.shared && failure instanceof ConnectError && failure.code === Code.Unimplemented) {
      this.#apart = true;
      this.#join(seats);
      return;
    }
    if (seats.length > 0 && fromCall(failure).reason === "UNREACHABLE") {
      this.#apart = this.#never;
    }
    for (const seat of seats) {
      this.#refuse(seat, failure);
    }
  }
}

/** Splits watches into as few requests as possible. */
function requestsOf(seats: Iterable<Seat>): Seat[][] {
  const requests: Seat[][] = [];
  let request: Seat[] = [];
  let bytes = 0;
  for (const seat of seats) {
    if (request.length === 0 || request.length === watchesMax || bytes + seat.bytes > bytesMax) {
      request = [];
      requests.push(request);
      bytes = 0;
    }
    request.push(seat);
    bytes += seat.bytes;
  }
  return requests;
}

/** A watch's slot on a stream. */
interface Place {
  readonly stream: Stream;
  readonly id: bigint;
  /** The requested start revision, or 0 for future changes only. */
  readonly from: bigint;
}

/** Buffers a watch's batches and tracks its stream, until the next failure. A slow reader never blocks the stream. */
export class Seat {
  readonly position: Position;
  readonly bytes: number;
  /** Whether it has stopped accepting responses. */
  over = false;
  /** Shared by all watches on a stream, so that they reconnect together after a failure. */
  chance = Math.random();
  #failure: { readonly error: unknown } | undefined;
  #waiting: { readonly batch: ChangeBatch; readonly bytes: number }[] = [];
  #waitingBytes = 0;
  /** The size of the partially received revision. */
  #partBytes = 0;
  /** The slot that currently delivers its responses. */
  #place: Place | undefined;
  /** The slot to switch to once the watch has started there. */
  #next: Place | undefined;
  /** Whether the watch has started on any stream. */
  heard = false;
  #wake = () => {};

  constructor(position: Position, bytes: number) {
    this.position = position;
    this.bytes = bytes;
  }

  /** Offers the watch a slot on another stream. */
  offer(place: Place): void {
    this.#decline();
    if (this.#place === undefined) {
      this.#place = place;
    } else {
      this.#next = place;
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
      this.#place = undefined;
    }
    if (this.#place === undefined || this.#next?.stream === stream) {
      this.#decline();
    }
  }

  /** Whether it has a slot. */
  get seated(): boolean {
    return this.#place !== undefined;
  }

  isOn(stream: Stream): boolean {
    return this.#place?.stream === stream;
  }

  /** Handles a response from the current or the offered stream. */
  hear(stream: Stream, answer: WatchResponse): void {
    if (this.#next?.stream === stream) {
      // Only the current stream can cancel the watch. Also stay there if the watch started after this slot was
      // requested.
      if (answer.canceled || (this.#next.from === 0n && this.heard)) {
        this.#decline();
        return;
      }
      const left = this.#place;
      this.#place = this.#next;
      this.#next = undefined;
      left?.stream.drop(left.id);
    }
    this.heard = true;
    this.#take(answer);
  }

  #take(answer: WatchResponse): void {
    let batch: ChangeBatch | undefined;
    if (answer.created) {
      this.#partBytes = 0; // discard fragments from the previous stream
    }
    try {
      batch = this.position.take(answer);
    } catch (error) {
      this.fail(error);
      return;
    }
    this.#partBytes += bytesOf(answer);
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
      for (const place of [this.#place, this.#next]) {
        place?.stream.drop(place.id);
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
  readonly #seats = new Map<bigint, Seat>();
  readonly #creates: WatchCreate[];
  readonly #unanswered: Set<bigint>;
  readonly #end = new AbortController();
  readonly #renew: (seats: readonly Seat[]) => void;
  readonly #refuse: (seat: Seat, failure: unknown) => void;
  /** The number of watches that the server counts. */
  #counted: number;
  #taken = false;
  #allBegun = () => {};
  #vainBytes = 0;

  /**
   * `renew` moves the watches to another stream when too much data arrives for watches that have left. `reject`
   * handles watches that the server rejects.
   */
  constructor(
    seats: readonly Seat[],
    settled: boolean,
    renew: (seats: readonly Seat[]) => void,
    refuse: (seat: Seat, failure: unknown) => void,
  ) {
    this.settled = settled;
    this.shared = seats.length > 1;
    this.#counted = seats.length;
    this.#renew = renew;
    this.#refuse = refuse;
    const chance = Math.random();
    this.#creates = seats.map((seat, i) => {
      const id = BigInt(i + 1);
      const request = Object.assign(seat.position.request(), { watchId: id });
      this.#seats.set(id, seat);
      seat.offer({ stream: this, id, from: request.startRevision });
      seat.chance = chance;
      return request;
    });
    this.#unanswered = new Set(this.#seats.keys());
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
    return this.#taken && this.#seats.size > 0;
  }

  /** The number of watches that have left, but that the server still counts. */
  get left(): number {
    return this.#counted - this.#seats.size;
  }

  /** Returns the watches that currently receive from this stream. */
  seats(): Seat[] {
    return [...this.#seats.values()].filter((seat) => seat.isOn(this));
  }

  /** Removes a watch, and closes the stream if it was the last. */
  drop(id: bigint): void {
    this.#seats.delete(id);
    this.#answered(id);
    if (this.#seats.size === 0) {
      this.#end.abort();
    }
  }

  /** Closes the stream, and returns the watches that have no other stream. */
  close(): Seat[] {
    const seats = [...this.#seats.values()];
    this.#seats.clear();
    this.#allBegun();
    this.#end.abort();
    return seats.filter((seat) => {
      seat.withdraw(this);
      return !seat.seated;
    });
  }

  /** Runs the stream, and returns the error that ended it. */
  async run({ transport, closed }: Caller): Promise<unknown> {
    const ending = either(closed, this.#end.signal);
    try {
      const response = this.shared
        ? await transport.stream(WatchService.method.watchMany, ending.signal, undefined, undefined, once(this.#requestMany()))
        : await transport.stream(WatchService.method.watchOne, ending.signal, undefined, undefined, once(this.#requestOne()));
      for await (const { watch } of heard<{ watch?: WatchResponse | undefined }>(response.message, this.#end)) {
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

  #take(answer: WatchResponse): void {
    const id = this.shared ? answer.watchId : 1n;
    const seat = this.#seats.get(id);
    if (answer.canceled) {
      this.#counted--;
    } else {
      this.#taken = true;
    }
    if (seat !== undefined) {
      if (answer.error !== undefined && seat.isOn(this)) {
        seat.withdraw(this);
        this.drop(id);
        this.#refuse(seat, fromMessage(answer.error));
      } else {
        seat.hear(this, answer);
        this.#answered(id);
      }
      return;
    }
    this.#vainBytes += bytesOf(answer);
    if (this.#vainBytes > vainBytesMax) {
      this.#vainBytes = 0;
      this.#renew(this.seats());
    }
  }

  #answered(id: bigint): void {
    if (this.#unanswered.delete(id) && this.#unanswered.size === 0) {
      this.#allBegun();
    }
  }
}

async function* once<T>(message: T): AsyncGenerator<T> {
  yield message;
}

/** Forwards messages, and aborts the stream if it is silent for too long. */
async function* heard<T>(messages: AsyncIterable<T>, end: AbortController): AsyncGenerator<T> {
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
