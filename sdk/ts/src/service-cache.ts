import { type Outcome, Pool, pick } from "./balance.js";
import type { CallOptions } from "./call.js";
import { closed } from "./errors.js";
import type { Instance } from "./instance.js";

/** The maximum number of cached services. The least recently used service is evicted first. */
const servicesMax = 1000;
/** The maximum number of instances to try for one request. */
const connectsMax = 5;

/** Node error codes that guarantee that the request was not sent. */
const neverConnected: ReadonlySet<unknown> = new Set([
  "ECONNREFUSED",
  "EHOSTUNREACH",
  "ENETUNREACH",
  "ENOTFOUND",
  "UND_ERR_CONNECT_TIMEOUT",
]);

export interface ServiceCacheOptions {
  /** The zone that this application runs in. Instances in this zone are preferred. */
  readonly zone?: string;
}

/** The part of `Registry` that a cache reads from. */
interface Resolver {
  resolve(service: string, options: CallOptions): Promise<Instance[]>;
  watch(service: string, options: { readonly signal: AbortSignal }): AsyncIterable<Instance[]>;
}

/** A cached service. */
interface Known {
  readonly left: AbortController;
  readonly pool: Pool;
  instances: readonly Instance[] | undefined;
}

/**
 * Caches the instances of each requested service and keeps them up to date. During an outage, it returns the last
 * known instances.
 *
 * ```ts
 * using services = client.registry.cache();
 * const response = await services.fetch("http://orders/v1/orders/7");
 * ```
 */
export class ServiceCache {
  readonly #registry: Resolver;
  readonly #zone: string | undefined;
  /** Ordered from least to most recently used. */
  readonly #services = new Map<string, Known>();
  #closed = false;

  /** @internal */
  constructor(registry: Resolver, options: ServiceCacheOptions) {
    this.#registry = registry;
    this.#zone = options.zone;
  }

  /** Returns the instances of a service. The first call for a service waits for the server. */
  async instances(service: string, options: CallOptions = {}): Promise<readonly Instance[]> {
    if (this.#closed) {
      throw closed();
    }
    const known = this.#services.get(service) ?? this.#follow(service);
    this.#services.delete(service);
    this.#services.set(service, known);
    return known.instances ?? this.#registry.resolve(service, options);
  }

  /** Picks an instance of a service, like the `pick` function. */
  async pick(service: string, options: CallOptions = {}): Promise<Instance | undefined> {
    return pick(await this.instances(service, options), { zone: this.#zone });
  }

  /**
   * A drop-in replacement for `fetch` that treats the URL's host as a service name. It picks an instance for each
   * request, and tries another if it cannot connect. It prefers instances with fewer open requests, and avoids an instance
   * for a while after a connection failure or a timeout. With HTTPS, each instance needs a certificate for its address.
   */
  readonly fetch = async (input: string | URL | Request, init?: RequestInit): Promise<Response> => {
    const request = input instanceof Request ? input : undefined;
    const url = new URL(input instanceof Request ? input.url : input);
    const once = request?.body || init?.body instanceof ReadableStream; // the first attempt consumes the body
    const signal = init?.signal ?? request?.signal;
    const instances = await this.instances(url.hostname, signal ? { signal } : {});
    signal?.throwIfAborted(); // a deadline that has already passed must not count as a timeout of an instance
    const pool = this.#services.get(url.hostname)?.pool ?? new Pool();
    const tried: Instance[] = [];
    let failure: unknown = new TypeError(`the service ${JSON.stringify(url.hostname)} has no healthy instance`);
    while (tried.length < (once ? 1 : connectsMax)) {
      const call = pool.start(instances, this.#zone, tried);
      if (call === undefined) {
        break;
      }
      tried.push(call.instance);
      try {
        const to = addressed(url, call.instance);
        const response = await fetch(request === undefined ? to : new Request(to, request), init);
        call.done("responded");
        return response;
      } catch (error) {
        const outcome = outcomeOf(error, signal);
        call.done(outcome);
        if (outcome !== "unreachable") {
          throw error;
        }
        failure = error;
      }
    }
    throw failure;
  };

  /** Clears the cache and stops its watches. Later lookups fail. */
  close(): void {
    this.#closed = true;
    for (const { left } of this.#services.values()) {
      left.abort();
    }
    this.#services.clear();
  }

  [Symbol.dispose](): void {
    this.close();
  }

  #follow(service: string): Known {
    const [oldest] = this.#services;
    if (oldest !== undefined && this.#services.size >= servicesMax) {
      oldest[1].left.abort();
      this.#services.delete(oldest[0]);
    }
    const known: Known = { left: new AbortController(), pool: new Pool(), instances: undefined };
    void this.#watch(service, known);
    return known;
  }

  async #watch(service: string, known: Known): Promise<void> {
    try {
      for await (const instances of this.#registry.watch(service, { signal: known.left.signal })) {
        known.instances = instances;
      }
    } catch {
      // The next lookup reports the error.
    }
    if (this.#services.get(service) === known) {
      this.#services.delete(service);
    }
  }
}

/** Replaces a URL's host and port with those of an instance. */
function addressed(url: URL, { address, port }: Instance): URL {
  const to = new URL(url);
  to.hostname = address.includes(":") ? `[${address}]` : address;
  to.port = port === 0 ? "" : String(port);
  return to;
}

function outcomeOf(error: unknown, signal: AbortSignal | null | undefined): Outcome {
  if (neverConnected.has(codeOf(error))) {
    return "unreachable";
  }
  const timedOut = error instanceof Error && error.name === "TimeoutError";
  return signal?.aborted && !timedOut ? "canceled" : "failed";
}

/** Returns the Node error code of a failed connection. Browsers provide none. */
function codeOf(error: unknown): unknown {
  const cause = error instanceof Error ? error.cause : undefined;
  return typeof cause === "object" && cause !== null && "code" in cause ? cause.code : undefined;
}
