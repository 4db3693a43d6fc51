import type { CallOptions, Connection } from "./connection.js";
import { follow } from "./follow.js";
import { RegistryService } from "./gen/flotilla/v1/registry_pb.js";
import { type HealthState, healths, type Instance, type InstanceOptions, instanceOf } from "./instance.js";
import { type RegisterOptions, Registration } from "./registration.js";
import { ServiceCache, type ServiceCacheOptions } from "./service-cache.js";
import { durationOf, msOf } from "./time.js";

export interface ResolveOptions extends CallOptions {
  /** Leaves out those that are critical. */
  readonly healthy?: boolean;
  /** Leaves out those of other zones. */
  readonly zone?: string;
  /** What the metadata must have. */
  readonly metadata?: Readonly<Record<string, string>>;
}

export interface ServiceSettings {
  /**
   * Keeps instances listed, as doubtful, when more than this percentage of them lose their leases within a minute: then
   * the network is more likely at fault than they are. Default: 0, which is off.
   */
  readonly keepPercent?: number;
  /** For how long at most. Default: an hour. */
  readonly keepForMs?: number;
}

/** A service, and how many instances it has. */
export interface ServiceInfo {
  /** The service's name. */
  readonly name: string;
  /** How many instances it has. */
  readonly instances: number;
  /** How many of them are not critical. */
  readonly healthy: number;
  /** How it treats instances that are lost. */
  readonly settings: ServiceSettings;
}

/** The services of a namespace: who is there, and where. */
export class Registry {
  readonly #connection: Connection;
  readonly #namespace: string;

  /** @internal */
  constructor(connection: Connection, namespace: string) {
    this.#connection = connection;
    this.#namespace = namespace;
  }

  /**
   * Registers an instance for as long as this process lives, or until it is released. It registers again by
   * itself after an outage, with what it said last. At the start a refusal that may pass, such as `TENANT_SUSPENDED`, is thrown
   * only once `timeoutMs` is over: until then it tries again, unless the signal ends.
   */
  register(instance: InstanceOptions, options: RegisterOptions = {}): Promise<Registration> {
    return Registration.begin(this.#connection, this.#namespace, instance, options);
  }

  /** Tells which instances a service has now. */
  async resolve(service: string, options: ResolveOptions = {}): Promise<Instance[]> {
    const answer = await this.#connection.unary(RegistryService.method.resolveService, this.#question(service, options), options);
    return answer.instances.map(instanceOf);
  }

  /** Shows all instances of a service, and all of them again after each change, over any outage. */
  async *watch(service: string, options: Omit<ResolveOptions, "timeoutMs"> = {}): AsyncGenerator<Instance[], void, undefined> {
    let known: bigint | undefined;
    yield* follow(this.#connection, options.signal, async (call, wait) => {
      const question = {
        ...this.#question(service, options),
        wait,
        ...(known !== undefined && { knownVersion: known }),
      };
      const answer = await this.#connection.unary(RegistryService.method.resolveService, question, call);
      if (answer.version === known) {
        return undefined;
      }
      known = answer.version;
      return answer.instances.map(instanceOf);
    });
  }

  /** Makes a cache of instances with nothing in it, for who calls services often. */
  cache(options: ServiceCacheOptions = {}): ServiceCache {
    return new ServiceCache(this, options);
  }

  /** Lists the services, in the order of their names. */
  async *services(
    options: CallOptions & {
      /** What their names begin with. Default: all. */
      readonly prefix?: string;
    } = {},
  ): AsyncGenerator<ServiceInfo, void, undefined> {
    for (let after = ""; ; ) {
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

  /** Sets all settings of a service; what is left out has its default. */
  async set(service: string, settings: ServiceSettings, options: CallOptions = {}): Promise<void> {
    const { keepPercent = 0, keepForMs } = settings;
    const message = { keepPercent, ...(keepForMs !== undefined && { keepFor: durationOf(keepForMs) }) };
    const request = { ...this.#change(), service, ...(keepPercent !== 0 && { settings: message }) }; // none are the defaults
    await this.#connection.unary(RegistryService.method.setService, request, options);
  }

  /** Changes the health of an instance that another process has registered, such as one that is to be looked at. */
  async setHealth(service: string, id: string, health: HealthState, note = "", options: CallOptions = {}): Promise<void> {
    const request = { ...this.#change(), service, id, health: healths[health], note };
    await this.#connection.unary(RegistryService.method.setHealth, request, options);
  }

  /** Removes an instance that another process has registered, which is told; it tells whether there was one. */
  async deregister(service: string, id: string, options: CallOptions = {}): Promise<boolean> {
    const request = { ...this.#change(), service, id };
    return (await this.#connection.unary(RegistryService.method.deregisterInstance, request, options)).deregistered;
  }

  #question(service: string, options: ResolveOptions) {
    const { healthy = false, zone = "", metadata = {} } = options;
    return { namespace: this.#namespace, service, healthy, zone, metadata: { ...metadata } };
  }

  #change(): { namespace: string; requestId: string } {
    return { namespace: this.#namespace, requestId: this.#connection.requestId() };
  }
}
