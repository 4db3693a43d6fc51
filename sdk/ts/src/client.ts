import type { CallOptions } from "./call.js";
import { Configs } from "./config.js";
import { type ClientOptions, connect } from "./connect.js";
import type { Connection } from "./connection.js";
import { Elections } from "./election.js";
import type { ClientState } from "./health.js";
import { KV } from "./kv.js";
import { Leases } from "./lease.js";
import { Locks } from "./lock.js";
import { PushTargets } from "./push-targets.js";
import { Queue } from "./queue.js";
import { listQueues, type QueueInfo } from "./queue-info.js";
import { RateLimiter, type RateLimiterOptions } from "./rate-limiter.js";
import { Registry } from "./registry.js";
import { Schedules } from "./schedule.js";
import type { Transaction } from "./step.js";
import { Tenant } from "./tenant.js";
import { type TransactionResult, transact } from "./transaction.js";
import { Triggers } from "./triggers.js";
import { WorkGroups } from "./workgroup.js";

/** The maximum number of namespace handles that a client caches. */
const namespacesMax = 1000;

/** The APIs of one namespace. */
export class Namespace {
  /** The name of the namespace. */
  readonly name: string;
  /** Keys and watches. */
  readonly kv: KV;
  /** Leases, which keys and locks can be attached to. */
  readonly leases: Leases;
  /** Locks and semaphores. */
  readonly locks: Locks;
  /** Leader elections. */
  readonly elections: Elections;
  /** Cron jobs and scheduled messages. */
  readonly schedules: Schedules;
  /** The URLs to which queues are delivered. */
  readonly pushTargets: PushTargets;
  /** The triggers that send changes of keys to queues. */
  readonly triggers: Triggers;
  /** Service discovery. */
  readonly registry: Registry;
  /** Configuration documents. */
  readonly configs: Configs;
  /** Work groups, which divide work among processes. */
  readonly workGroups: WorkGroups;
  readonly #ofNamespace: Connection;

  /** @internal */
  constructor(connection: Connection, name: string) {
    this.name = name;
    this.kv = new KV(connection, name);
    this.leases = new Leases(connection, name);
    this.locks = new Locks(connection, name);
    this.elections = new Elections(connection, name);
    this.schedules = new Schedules(connection, name);
    this.pushTargets = new PushTargets(connection, name);
    this.triggers = new Triggers(connection, name);
    this.registry = new Registry(connection, name);
    this.configs = new Configs(connection, name);
    this.workGroups = new WorkGroups(connection, name);
    this.#ofNamespace = connection;
  }

  /** Runs several steps atomically, at one revision. If a condition fails, it runs the `else` steps instead. */
  transaction(transaction: Transaction, options: CallOptions = {}): Promise<TransactionResult> {
    return transact(this.#ofNamespace, this.name, transaction, options);
  }

  /** Returns a rate limiter. There is nothing to create on the server. */
  rateLimiter(options: RateLimiterOptions): RateLimiter {
    return new RateLimiter(this.#ofNamespace, this.name, options);
  }

  /** Returns a handle to a queue. The queue is created when its first message is sent. */
  queue(name: string): Queue {
    return new Queue(this.#ofNamespace, this.name, name);
  }

  /** Lists the queues, sorted by name. */
  queues(
    options: CallOptions & {
      /** Lists only names with this prefix. Default: all names. */
      readonly prefix?: string;
    } = {},
  ): AsyncGenerator<QueueInfo, void, undefined> {
    return listQueues(this.#ofNamespace, this.name, options);
  }
}

/** A client for one tenant, with the APIs of its default namespace. Create one client and share it. */
export class Client extends Namespace {
  /** Tenant administration. */
  readonly tenant: Tenant;
  readonly #connection: Connection;
  readonly #namespaces = new Map<string, Namespace>();

  /** @internal */
  constructor(connection: Connection, namespace: string) {
    super(connection, namespace);
    this.tenant = new Tenant(connection);
    this.#connection = connection;
  }

  /**
   * Whether the client is connected and, if not, since when and why. Reading it makes no request, so it suits a
   * readiness probe. It reflects all calls and background operations, and recovers automatically after an outage.
   * Pass `onStateChange` to `createClient` to be notified of changes.
   */
  get state(): ClientState {
    return this.#connection.health.state;
  }

  /** Returns a handle to another namespace. The 1,000 most recently used handles are cached. */
  namespace(name: string): Namespace {
    const namespace = this.#namespaces.get(name) ?? new Namespace(this.#connection, name);
    this.#namespaces.delete(name); // marks it as the most recently used
    this.#namespaces.set(name, namespace);
    for (const oldest of this.#namespaces.keys()) {
      if (this.#namespaces.size <= namespacesMax) {
        break;
      }
      this.#namespaces.delete(oldest);
    }
    return namespace;
  }

  /** Closes the client. Calls and watches in progress fail. Calls that wait for a lock or leadership first leave the wait queue. */
  close(): void {
    this.#connection.close();
  }

  [Symbol.dispose](): void {
    this.close();
  }
}

/** Creates a client. It connects on the first call. */
export function createClient(options: ClientOptions): Client {
  return new Client(connect(options), options.namespace ?? "default");
}
