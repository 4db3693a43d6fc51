import {
  create,
  type DescMessage,
  type DescMethodUnary,
  equals,
  type Message,
  type MessageInitShape,
  type MessageShape,
} from "@bufbuild/protobuf";
import type { Duration } from "@bufbuild/protobuf/wkt";
import type { Fence } from "../gen/flotilla/v1/fence_pb.js";
import { msOf } from "../time.js";
import type { Clock } from "./clock.js";
import { Journal } from "./journal.js";
import { missing, Refused } from "./refused.js";

/** An Outcome is a response that callers can wait for until it is ready. */
export interface Outcome<O> {
  readonly answer: O;
  readonly ready: boolean;
}

interface Operation {
  readonly method: DescMethodUnary;
  readonly run: (request: Message) => Outcome<Message>;
  readonly waits: boolean;
}

/** Optional fields that many request types share. */
type Common = Message & { readonly requestId?: string; readonly fence?: Fence | undefined; readonly wait?: Duration | undefined };

interface Kept {
  readonly request: Message;
  readonly answer: Message;
  readonly until: number;
}

/** How long responses are stored to deduplicate retries. */
const keptMs = 10 * 60 * 1000;

/** A Space is one namespace. Its components register request handlers, and change state through its commits. */
export class Space {
  readonly clock: Clock;
  readonly journal = new Journal();
  readonly #operations = new Map<string, Operation>();
  readonly #fences: ((fence: Fence) => boolean)[] = [];
  readonly #kept = new Map<string, Kept>();
  readonly #waiting = new Set<() => void>();
  #token = 0n;
  #commits = 0;
  #whole = false;
  /** The last commit whose response is not stored. */
  #forgotten = 0;

  constructor(clock: Clock) {
    this.clock = clock;
  }

  /** serve registers the handler for a method. */
  serve<I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>,
    answer: (request: MessageShape<I>) => MessageInitShape<O>,
  ): void {
    const run = (request: Message) => ({ answer: create(method.output, answer(request as MessageShape<I>)), ready: true });
    this.#operations.set(method.input.typeName, { method, run, waits: false });
  }

  /** serveWait registers a read-only handler for a long-poll method. */
  serveWait<I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>,
    look: (request: MessageShape<I>) => Outcome<MessageInitShape<O>>,
  ): void {
    const run = (request: Message) => {
      const { answer, ready } = look(request as MessageShape<I>);
      return { answer: create(method.output, answer), ready };
    };
    this.#operations.set(method.input.typeName, { method, run, waits: true });
  }

  /** fenced registers a function that checks whether a fence is valid. */
  fenced(holds: (fence: Fence) => boolean): void {
    this.#fences.push(holds);
  }

  /** nextToken returns a strictly increasing token. */
  nextToken(): bigint {
    return ++this.#token;
  }

  /** The number of the current commit. */
  get commits(): number {
    return this.#commits;
  }

  /** Whether one rejected item fails the whole batch. See `together`. */
  get whole(): boolean {
    return this.#whole;
  }

  /** together runs operations as one transaction. */
  together<T>(run: () => T): T {
    this.#whole = true;
    try {
      return run();
    } finally {
      this.#whole = false;
    }
  }

  /** commit applies changes atomically, and wakes all waiters. */
  commit<T>(change: () => T): T {
    this.#commits++;
    const result = this.journal.commit(change);
    this.#tell();
    return result;
  }

  /** Prevents the current request's response from being stored, so that a retry runs the request again. */
  forgetResponse(): void {
    this.#forgotten = this.#commits;
  }

  /** at schedules an action, which runs at the given time if it is still due. */
  at(moment: number, look: () => void): void {
    this.clock.at(moment, () => this.commit(look));
  }

  /** run executes a request as part of the current commit. */
  run(request: Common): Message {
    const { fence } = request;
    if (fence && !this.#fences.some((holds) => holds(fence))) {
      throw new Refused("FENCING_TOKEN_STALE", "nobody holds the lock under the fencing token: stop acting as the holder");
    }
    return this.#operation(request).run(request).answer;
  }

  /** answer handles a request without waiting. A retry with the same request ID gets the original response. */
  answer(request: Common): Message {
    const { method } = this.#operation(request);
    const { requestId } = request;
    if (!requestId) {
      return this.commit(() => this.run(request));
    }
    const kept = this.#kept.get(requestId);
    if (kept !== undefined && kept.until > this.clock.now) {
      if (kept.request.$typeName !== request.$typeName || !equals(method.input, kept.request, request)) {
        throw new Refused("REQUEST_ID_REUSED", "the request id came with another request before: take one of its own for each write");
      }
      return kept.answer;
    }
    const answer = this.commit(() => this.run(request));
    if (this.#forgotten === this.#commits) {
      return answer;
    }
    for (const [id, { until }] of this.#kept) {
      if (until > this.clock.now) {
        break; // entries are in arrival order
      }
      this.#kept.delete(id);
    }
    this.#kept.set(requestId, { request, answer, until: this.clock.now + keptMs });
    return answer;
  }

  /** wait responds to a request once the response is ready or the wait times out. */
  async wait(request: Common, signal: AbortSignal): Promise<Message> {
    const { run, waits } = this.#operation(request);
    if (!waits) {
      return this.answer(request);
    }
    const end = this.clock.now + msOf(request.wait);
    for (let planned = false; ; planned = true) {
      const { answer, ready } = run(request);
      if (ready || this.clock.now >= end || signal.aborted) {
        return answer;
      }
      if (!planned) {
        this.clock.at(end, () => this.#tell());
      }
      await this.change(signal);
    }
  }

  /** change resolves when the state may have changed, or when the wait is cancelled. */
  change(signal: AbortSignal): Promise<void> {
    return new Promise((resolve) => {
      const told = () => {
        this.#waiting.delete(told);
        signal.removeEventListener("abort", told);
        resolve();
      };
      this.#waiting.add(told);
      signal.addEventListener("abort", told);
    });
  }

  #tell(): void {
    for (const told of [...this.#waiting]) {
      told();
    }
  }

  #operation(request: Message): Operation {
    const operation = this.#operations.get(request.$typeName);
    if (operation === undefined) {
      throw missing(request.$typeName.replace(/^flotilla\.v1\.|Request$/g, ""));
    }
    return operation;
  }
}
