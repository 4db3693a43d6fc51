import type { Transport } from "@connectrpc/connect";
import { anySignal, onAbort } from "./abort.js";
import { FlotillaError, fromCall, fromMessage, moved, UnavailableError, withOutcome } from "./errors.js";
import type { AwaitResponse } from "./gen/flotilla/v1/wait_pb.js";
import type { WatchOneResponse } from "./gen/flotilla/v1/watch_pb.js";
import { retryDelay } from "./retry.js";
import { nodesIn, type RegionOf } from "./spread.js";
import { background } from "./time.js";

/** The delay before the first hedged request. It is longer than a write takes with 400 ms syncs. A short timeout reduces it. */
const hedgeAfterMs = 2000;
const hedgeAfterMinMs = 250;
/** The delay between further ones. It is shorter, because several nodes fail together when a region is lost. */
const hedgeEveryMs = 500;
/** How long an attempt sends hedged requests. The server remembers their request ID for much longer. */
const hedgeForMs = 60_000;
const routesMax = 1024;
/** The delay between the first response and the move to a random node. A short-lived client has exited by then. */
const spreadAfterMs = 1000;
/** The pause before a node that has reported no region is asked again. */
const spreadAgainAfterMs = 30_000;
/** How long a node that has rejected a connection is assumed to be full. */
const fullForMs = 5000;
/** How long after its failure a nearby node is preferred to those in other regions again. */
const returnAfterMs = 30_000;

/** A transport to one node. `disconnect` closes its connection once that is idle. */
export type NodeTransport = Transport & { disconnect?(): void };

/** A call that can be sent to any node. */
export interface Routed<T> {
  readonly namespace: string;
  /** Whether the call is a write. */
  readonly changes: boolean;
  /** Whether it can arrive twice, in any order with later writes. */
  readonly repeatable: boolean;
  /** How long the server may hold it, if it is a long poll. */
  waitMs?: number;
  /** Reports whether a write has succeeded without storing its request ID, as a receive from an empty queue does. */
  readonly isEmpty?: ((response: T) => boolean) | undefined;
  send(node: number, signal: AbortSignal, leftMs: number): Promise<T>;
}

/**
 * Selects the node for each request. A client starts at the first, which is the only one known to be nearby. It then moves to a
 * random node of that region, so that the nodes share the connections of all clients.
 *
 * A client cannot tell a broken node from a slow cluster. So a slow request keeps running, and is also sent to the other nodes, one
 * by one. The node that responds first then serves the namespace. In a partial partition, that differs between namespaces.
 */
export class Endpoints {
  readonly #count: number;
  /** Charges a hedged request to the retry budget, and returns whether that covers it. */
  readonly #afford: () => boolean;
  /** The node for streams, and for namespaces without a route. */
  #current = 0;
  /** All nodes in failover order, and those at its start that are known to be in the client's region. */
  #order: readonly number[];
  #nearby: readonly number[] = [];
  /** For each node, when it last failed, and when it last rejected a connection. */
  readonly #failedAt: number[] = [];
  readonly #fullAt: number[] = [];
  /** Set while the move to a random node is still to be planned. */
  #regionOf: RegionOf | undefined;
  readonly #transports: (readonly NodeTransport[])[] = [];
  readonly #routes = new Map<string, number>();
  /** For each node, aborts when another node has responded in its place. */
  readonly #overtaken: AbortController[] = [];
  /** The number of consecutive streams that were left before their first message. */
  #slowStarts = 0;

  /** Without `regionOf`, the client stays at the first node until that fails. */
  constructor(count: number, afford: () => boolean, regionOf?: RegionOf) {
    this.#count = count;
    this.#afford = afford;
    this.#order = Array.from({ length: count }, (_, node) => node);
    this.#regionOf = regionOf;
  }

  /**
   * Makes one attempt of a call, with at most one request in flight per node.
   *
   * The server stores a request ID only if the write is applied. After a rejection, a request that was sent later can therefore
   * still succeed, so the attempt waits for it. A request that was sent earlier counts as timed out.
   */
  attempt<T>(call: Routed<T>, signal: AbortSignal, leftMs: number): Promise<T> {
    if (this.#count === 1) {
      return call.send(0, signal, leftMs);
    }
    const { namespace, waitMs = 0 } = call;
    const first = this.#serving(namespace);
    const began = performance.now();
    const afterMs = Math.max(hedgeAfterMinMs, Math.min(hedgeAfterMs, leftMs / 4));
    const done = new AbortController();
    const leaves = [onAbort(signal, () => done.abort(signal.reason))];
    /** The nodes with a request in flight, oldest first, and those that the attempt no longer waits for. */
    const running: number[] = [];
    let earlier: number[] | undefined;
    let timer: ReturnType<typeof setTimeout> | undefined;
    let unknown = false;
    let last = first;
    let hedged = false;
    return new Promise<T>((resolve, reject) => {
      let settle: () => void;
      const ended = (node: number, responded: boolean, conclusive: boolean, outcome: () => void) => {
        const position = running.indexOf(node);
        running.splice(position, 1);
        if (earlier === undefined || conclusive) {
          settle = outcome;
        }
        if (earlier === undefined && responded) {
          earlier = running.slice(0, position);
          this.#detour(namespace, first, node);
        }
        if (conclusive || running.every((other) => earlier?.includes(other))) {
          settle();
        }
      };
      const send = async (node: number, ms: number) => {
        running.push(node);
        try {
          const response = await call.send(node, done.signal, ms);
          this.#planSpread();
          ended(node, true, !call.isEmpty?.(response), () => resolve(response));
        } catch (thrown) {
          const failure = this.#leaveIfFull(node, thrown, namespace);
          const error = fromCall(failure);
          const unavailable = error instanceof UnavailableError;
          const responded = !done.signal.aborted && !unavailable && !error.outcomeUnknown && retryDelay(error) === undefined;
          unknown ||= error.outcomeUnknown;
          if (unavailable && !done.signal.aborted) {
            this.#leave(node, namespace);
          }
          const fail = () => reject(!error.outcomeUnknown && (unknown || running.length > 0) ? withOutcome(error, true) : failure);
          ended(node, responded, responded && !call.changes, fail);
        }
      };
      const hedge = () => {
        clearTimeout(timer);
        const passedMs = performance.now() - began;
        if (earlier !== undefined || done.signal.aborted || passedMs >= Math.min(leftMs, waitMs + hedgeForMs)) {
          return;
        }
        timer = background(hedge, Math.min(afterMs, hedgeEveryMs));
        const serving = this.#serving(namespace);
        const order = this.#order.map((_, i) => this.#after(last, i + 1));
        const node = [serving, ...order].find((one) => !running.includes(one));
        if (node !== undefined && (node === serving || this.#afford())) {
          last = node;
          hedged = true;
          void send(node, Math.ceil(leftMs - passedMs));
        }
      };
      if (call.repeatable) {
        timer = background(hedge, waitMs + afterMs);
        if (waitMs > 0) {
          leaves.push(onAbort(this.#whenOvertaken(first), hedge));
        }
      }
      void send(first, leftMs);
    }).finally(() => {
      clearTimeout(timer);
      leaves.forEach((leave) => void leave());
      if (running.length > 0) {
        done.abort();
      }
      if (hedged) {
        this.#disconnectUnused();
      }
    });
  }

  /** Combines one transport per node. Its streams fail if they do not start in time, or if their node is overtaken. */
  combine(transports: readonly NodeTransport[]): Transport {
    this.#transports.push(transports);
    const at = (node: number) => transports[node] as Transport;
    if (this.#count === 1) {
      return at(0);
    }
    return {
      unary: (...call) => {
        const node = this.#current;
        const response = at(node).unary(...call);
        response.catch(() => this.#leave(node));
        return response;
      },
      stream: async (method, signal, ...rest) => {
        const node = this.#current;
        const slow = new AbortController();
        const overtaken = this.#whenOvertaken(node);
        const end = anySignal(slow.signal, overtaken, signal);
        const giveUp = () => {
          this.#slowStarts++;
          slow.abort();
        };
        const timer = background(giveUp, hedgeAfterMs << Math.min(this.#slowStarts >> 1, 3)); // it grows, in case all nodes are slow
        const started = (message: unknown) => {
          clearTimeout(timer);
          this.#slowStarts = 0;
          this.#planSpread();
          if (reportsNoLeader(message as Streamed)) {
            this.#leave(node);
          }
        };
        const finish = (error?: unknown) => {
          clearTimeout(timer);
          end.leave();
          if (error === undefined || signal?.aborted) {
            return error;
          }
          if (overtaken.reason === moved) {
            return moved;
          }
          if (fromCall(error) instanceof UnavailableError) {
            this.#leave(node);
          }
          return this.#leaveIfFull(node, error);
        };
        try {
          const response = await at(node).stream(method, end.signal, ...rest);
          return { ...response, message: observed(response.message, started, finish) };
        } catch (error) {
          throw finish(error);
        }
      },
    };
  }

  #serving(namespace: string): number {
    return this.#routes.get(namespace) ?? this.#current;
  }

  #whenOvertaken(node: number): AbortSignal {
    this.#overtaken[node] ??= new AbortController();
    return this.#overtaken[node].signal;
  }

  /** Fails over from a node. If many calls fail together, only the first causes a switch. */
  #leave(node: number, namespace = ""): void {
    const now = performance.now();
    this.#failedAt[node] = now;
    if (this.#routes.get(namespace) === node) {
      this.#routes.delete(namespace);
    }
    if (this.#current === node) {
      const recovered = (other: number) => now - (this.#failedAt[other] ?? -Infinity) > returnAfterMs;
      this.#current = this.#nearby.find(recovered) ?? this.#after(node, 1);
    }
    this.#disconnectUnused();
  }

  /** Fails over if a node has rejected the connection. The limit applies per node, so the error is retryable unless all are full. */
  #leaveIfFull(node: number, failure: unknown, namespace = ""): unknown {
    const { message, reason, metadata, retryAfter, cause } = fromCall(failure);
    if (reason !== "QUOTA_EXCEEDED" || !metadata["limit"]?.endsWith("connections_max")) {
      return failure;
    }
    const now = performance.now();
    this.#leave(node, namespace);
    this.#fullAt[node] = now;
    const allFull = this.#order.every((other) => now - (this.#fullAt[other] ?? -Infinity) < fullForMs);
    return allFull ? failure : FlotillaError.of(message, { reason, metadata, cause, retryAfter: retryAfter ?? 0 });
  }

  /** Returns the node that is `n` places after another in the failover order. */
  #after(node: number, n: number): number {
    return this.#order[(this.#order.indexOf(node) + n) % this.#count] as number;
  }

  #planSpread(): void {
    const regionOf = this.#regionOf;
    if (regionOf !== undefined) {
      this.#regionOf = undefined;
      const again = (error: unknown) => {
        this.#regionOf = fromCall(error) instanceof UnavailableError ? regionOf : undefined;
      };
      background(() => void this.#spread(regionOf).catch(again), spreadAfterMs);
    }
  }

  /** Moves the client, with its streams, to a random node in the region of its current one. */
  async #spread(regionOf: RegionOf): Promise<void> {
    const from = this.#current;
    const region = await regionOf(from);
    if (region === undefined) {
      // A node reports none while it is cut off. So does a server before 0.6.0, whose other nodes may be far away.
      background(() => (this.#regionOf = regionOf), spreadAgainAfterMs);
      return;
    }
    // A node that has failed may still respond while it is cut off.
    this.#nearby = await nodesIn(region, from, this.#count, async (node) => (node in this.#failedAt ? undefined : regionOf(node)));
    this.#order = [...new Set([...this.#nearby, ...this.#order])];
    const [to = from] = this.#nearby;
    if (this.#current === from && to !== from && ![...this.#routes.values()].includes(from)) {
      this.#current = to;
      this.#overtake(from, moved);
    }
    this.#disconnectUnused();
  }

  /** Closes the connections to the nodes that nothing is routed to, once they are idle. They count toward `connections_max`. */
  #disconnectUnused(): void {
    const used = new Set(this.#routes.values()).add(this.#current);
    for (const transports of this.#transports) {
      transports.forEach((transport, node) => void (used.has(node) || transport.disconnect?.()));
    }
  }

  #detour(namespace: string, from: number, to: number): void {
    if (from === to) {
      return;
    }
    if (this.#routes.size === routesMax) {
      this.#routes.clear();
    }
    this.#routes.set(namespace, to);
    if (this.#current === from) {
      this.#current = to;
    }
    this.#failedAt[from] = performance.now();
    this.#overtake(from);
  }

  #overtake(node: number, reason?: unknown): void {
    const overtaken = this.#overtaken[node];
    this.#overtaken[node] = new AbortController();
    overtaken?.abort(reason);
  }
}

/** A message of a stream of watches or waits. */
type Streamed = Partial<Pick<WatchOneResponse, "watch"> & Pick<AwaitResponse, "results">>;

/** Reports whether a watch or a wait has failed because its node is cut off. The stream itself does not fail then. */
function reportsNoLeader({ watch, results = [] }: Streamed): boolean {
  const errors = [watch?.error, ...results.map(({ result }) => (result.case === "error" ? result.value : undefined))];
  return errors.some((error) => error !== undefined && fromMessage(error).reason === "NOT_LEADER");
}

async function* observed<T>(
  messages: AsyncIterable<T>,
  each: (message: T) => void,
  finish: (error?: unknown) => unknown,
): AsyncGenerator<T> {
  try {
    for await (const message of messages) {
      each(message);
      yield message;
    }
  } catch (error) {
    throw finish(error);
  } finally {
    finish();
  }
}
