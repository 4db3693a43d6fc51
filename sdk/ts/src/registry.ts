import type { CallOptions } from "./call.js";
import { decompressed, supportedCompression } from "./compression.js";
import type { Connection } from "./connection.js";
import { follow } from "./follow.js";
import { RegistryService, type ResolveServiceResponse } from "./gen/flotilla/v1/registry_pb.js";
import { type HealthState, healths, type Instance, type InstanceOptions, instanceOf } from "./instance.js";
import { OpenWait } from "./open-wait.js";
import { type RegisterOptions, Registration } from "./registration.js";
import { ServiceCache, type ServiceCacheOptions } from "./service-cache.js";
import { ServiceCopy } from "./service-copy.js";
import { durationOf, msOf } from "./time.js";
import { unpack, waitFor } from "./wait-for.js";

export interface ResolveOptions extends CallOptions {
  /** Omits critical instances. */
  readonly healthy?: boolean;
  /** Returns only instances in this zone. */
  readonly zone?: string;
  /** Returns only instances with this metadata. */
  readonly metadata?: Readonly<Record<string, string>>;
}

export interface ServiceSettings {
  /**
   * If more than this percentage of instances lose their leases within a minute, they stay listed as `doubtful`,
   * because a network failure is the likely cause. Default: 0 (disabled).
   */
  readonly keepPercent?: number;
  /** The maximum time for which doubtful instances stay listed. Default: one hour. */
  readonly keepForMs?: number;
}

/** A service and its instance counts. */
export interface ServiceInfo {
  /** The service's name. */
  readonly name: string;
  /** The number of instances. */
  readonly instances: number;
  /** The number of instances that are not critical. */
  readonly healthy: number;
  /** The service's settings. */
  readonly settings: ServiceSettings;
}

/** The service registry of a namespace. */
export class Registry {
  readonly #connection: Connection;
  readonly #namespace: string;

  /** @internal */
  constructor(connection: Connection, namespace: string) {
    this.#connection = connection;
    this.#namespace = namespace;
  }

  /**
   * Registers an instance until it is released or the process exits. After an outage, it registers again
   * automatically with its latest details. The initial registration retries temporary errors, such as
   * `TENANT_SUSPENDED`, until `timeoutMs` expires or the signal aborts.
   */
  register(instance: InstanceOptions, options: RegisterOptions = {}): Promise<Registration> {
    return Registration.begin(this.#connection, this.#namespace, instance, options);
  }

  /** Returns the current instances of a service. */
  async resolve(service: string, options: ResolveOptions = {}): Promise<Instance[]> {
    const response = await this.#connection.unary(RegistryService.method.resolveService, this.#query(service, options), options);
    return response.instances.map(instanceOf);
  }

  /**
   * Yields all instances of a service, sorted by ID, initially and after each change. A slow reader gets the latest list.
   * A changed health note may arrive only with the next other change. Resumes after outages.
   */
  async *watch(service: string, options: Omit<ResolveOptions, "timeoutMs"> = {}): AsyncGenerator<Instance[], void, undefined> {
    const method = RegistryService.method.resolveService;
    // Differences apply only to a list that was read with the same filters, so the options are read once.
    const query = { ...this.#query(service, options), acceptChanges: true, compression: supportedCompression() };
    const copy = new ServiceCopy();
    const followed = new OpenWait(true);
    try {
      yield* follow(this.#connection, options.signal, async (call, wait) => {
        const request = { ...query, wait, ...(copy.version !== undefined && { knownVersion: copy.version }) };
        let applied = false;
        try {
          let response: ResolveServiceResponse | undefined = await waitFor(this.#connection, method, request, call, undefined, followed);
          while (response !== undefined && copy.apply(await decompressed(method.output, response))) {
            const unread = followed.takeUnread();
            response = unread && unpack(method, unread);
          }
          applied = response === undefined;
        } finally {
          if (!applied) {
            followed.close(); // its later responses build on one that was not applied
          }
        }
        return applied ? copy.takeChanged() : undefined;
      });
    } finally {
      followed.close();
    }
  }

  /** Creates an empty instance cache, for applications that call services often. */
  cache(options: ServiceCacheOptions = {}): ServiceCache {
    return new ServiceCache(this, options);
  }

  /** Lists the services, sorted by name. */
  async *services(
    options: CallOptions & {
      /** Lists only names with this prefix. Default: all names. */
      readonly prefix?: string;
    } = {},
  ): AsyncGenerator<ServiceInfo, void, undefined> {
    for (let after = ""; ;) {
      const request = { namespace: this.#namespace, prefix: options.prefix ?? "", after };
      const page = await this.#connection.unary(RegistryService.method.listServices, request, options);
      for (const { name, instances, healthy, settings } of page.services) {
        const { keepPercent = 0, keepFor } = settings ?? {};
        yield { name, instances, healthy, settings: { keepPercent, ...(keepFor && { keepForMs: msOf(keepFor) }) } };
        after = name;
      }
      if (!page.more) {
        return;
      }
    }
  }

  /** Replaces all settings of a service. Omitted settings are reset to their defaults. */
  async set(service: string, settings: ServiceSettings, options: CallOptions = {}): Promise<void> {
    const { keepPercent = 0, keepForMs } = settings;
    const message = { keepPercent, ...(keepForMs !== undefined && { keepFor: durationOf(keepForMs) }) };
    const request = { ...this.#change(), service, ...(keepPercent !== 0 && { settings: message }) }; // omitted for the defaults
    await this.#connection.unary(RegistryService.method.setService, request, options);
  }

  /**
   * Sets the health of an instance that another process registered, for example to take it out of rotation. `critical`
   * overrides the instance's own reports, also across outages, until this method sets another status.
   */
  async setHealth(service: string, id: string, health: HealthState, note = "", options: CallOptions = {}): Promise<void> {
    const request = { ...this.#change(), service, id, health: healths[health], note };
    await this.#connection.unary(RegistryService.method.setHealth, request, options);
  }

  /** Deregisters an instance of another process, and notifies that process. Returns whether the instance existed. */
  async deregister(service: string, id: string, options: CallOptions = {}): Promise<boolean> {
    const request = { ...this.#change(), service, id };
    return (await this.#connection.unary(RegistryService.method.deregisterInstance, request, options)).deregistered;
  }

  #query(service: string, options: ResolveOptions) {
    const { healthy = false, zone = "", metadata = {} } = options;
    return { namespace: this.#namespace, service, healthy, zone, metadata: { ...metadata } };
  }

  #change(): { namespace: string; requestId: string } {
    return { namespace: this.#namespace, requestId: this.#connection.requestId() };
  }
}
