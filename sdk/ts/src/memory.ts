import { Client } from "./client.js";
import { Connection } from "./connection.js";
import { Denials } from "./denials.js";
import { PinningRenewer } from "./memory/pinning-renewer.js";
import { Server } from "./memory/server.js";
import type { WaitChannel } from "./waits.js";
import { WatchMux } from "./watch-mux.js";

/** A client with an in-memory server and a clock that tests can control. */
export class MemoryClient extends Client {
  readonly #server: Server;

  /** @internal */
  constructor(server: Server) {
    super(new MemoryConnection(server), "default");
    this.#server = server;
  }

  /**
   * Advances the server's clock. Leases that are not held expire, delayed and unacknowledged messages become
   * available, and schedules run. This client keeps its locks and leases, but a message that is still being handled
   * can be redelivered.
   *
   * After the first call, the clock moves only through `advance`, so tests do not depend on their speed. Call
   * `advance(0)` to freeze the clock from the start.
   */
  advance(ms: number): void {
    this.#server.clock.advance(ms);
  }
}

class MemoryConnection extends Connection {
  readonly #server: Server;
  /** In-memory streams are free, so each watch gets its own stream and starts immediately. */
  readonly #watches = new WatchMux(this, true);

  constructor(server: Server) {
    super([server.transport()], 10_000);
    this.#server = server;
    this.denials = new Denials(0); // a cached denial would ignore `advance`
    this.renewer = new PinningRenewer(this, (namespace) => server.namespace(namespace).leases);
  }

  override get watches(): WatchMux {
    return this.#watches;
  }

  override get waitChannel(): WaitChannel {
    return this.#server;
  }
}

/**
 * Creates a client with an in-memory server, for unit tests. It returns the same results and errors as a real
 * server for keys, watches, transactions, rate limits, leases, locks, elections, queues, schedules, services,
 * configuration and work groups. It starts with the `default` namespace, and `tenant.createNamespaces` adds more.
 *
 * ```ts
 * const client = createMemoryClient();
 * await client.queue("mails").send("hello", { delayMs: 60_000 });
 * client.advance(60_000);
 * const [mail] = await client.queue("mails").receive();
 * ```
 *
 * The clock uses `Date` and `setTimeout` until you call `advance`. Fake timers, such as those of `node:test`, also
 * control it if they are installed before the client is created.
 *
 * Cumulative queue counts are not tracked. Unsupported features fail with `UNIMPLEMENTED` and require a `DevNode`.
 * They include API keys, tokens, tenant limits and usage, configuration schemas and rollouts, YAML documents, and
 * progress reports in work groups.
 */
export function createMemoryClient(): MemoryClient {
  return new MemoryClient(new Server());
}
