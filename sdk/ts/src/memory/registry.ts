import { create } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { Health, type Instance, InstanceSchema, RegistryService, type ResolveServiceRequest } from "../gen/flotilla/v1/registry_pb.js";
import { Table } from "./journal.js";
import type { Leases } from "./leases.js";
import { ordered, pageOf } from "./names.js";
import { checkName, invalid, Refused } from "./refused.js";
import type { Space } from "./space.js";

/** A Service is the state of a service with registered instances. */
interface Service {
  /** Changes with every update. */
  readonly version: bigint;
  readonly instances: readonly Instance[];
}

/** The health state of a process, which outlives its registration if an operator has overridden it. */
interface Reports {
  /** Whether the instance has used its token to report its health. */
  readonly usesToken: boolean;
  /** The operator's note, and the instance's own report that the override hides. */
  readonly override?: { readonly note: string; readonly own: Status };
  readonly expiresAt?: number;
}

type Status = Pick<Instance, "health" | "healthNote">;

/** How long an override is kept after its instance was removed. */
const overrideKeptMs = 24 * 3_600_000;

/** The services of a namespace. */
export class Registry {
  readonly #space: Space;
  readonly #leases: Leases;
  readonly #services: Table<string, Service>;
  /** By service and instance ID. */
  readonly #reports: Table<string, Reports>;

  constructor(space: Space, leases: Leases) {
    this.#space = space;
    this.#leases = leases;
    this.#services = new Table(space.journal);
    this.#reports = new Table(space.journal);
    const { method } = RegistryService;
    space.serve(method.registerInstance, ({ instance, lease, token, formerToken }) => ({
      token: this.#register(instance ?? create(InstanceSchema), lease, token, formerToken),
    }));
    space.serve(method.setHealth, ({ service, id, token, health, note }) => {
      checkService(service);
      const instance = this.#find(service, id, token);
      if (instance !== undefined) {
        this.#setHealth(instance, { health: health || Health.PASSING, healthNote: note }, token !== 0n);
      } else if (token === 0n && health !== Health.CRITICAL && this.#reportsOf(service, id)?.override) {
        this.#reports.delete(`${service}/${id}`);
      } else {
        throw gone();
      }
      return {};
    });
    space.serve(method.deregisterInstance, ({ service, id, token }) => {
      const instance = this.#find(service, id, token);
      if (instance !== undefined) {
        this.#leases.unhang(instance.token);
        this.#remove(service, instance.token);
        if (token !== 0n) {
          this.#reports.delete(`${service}/${id}`);
        }
      }
      return { deregistered: instance !== undefined };
    });
    space.serveWait(method.awaitInstance, ({ service, id, token }) => {
      const present = this.#find(service, id, 0n);
      const ended = present?.token !== token;
      return { answer: { ended, replaced: ended && present !== undefined }, ready: ended };
    });
    space.serveWait(method.resolveService, (request) => {
      checkService(request.service);
      const { version = 0n, instances = [] } = this.#services.get(request.service) ?? {};
      const ready = version !== request.knownVersion;
      return { answer: { version, instances: ready ? instances.filter((instance) => matches(request, instance)) : [] }, ready };
    });
    space.serve(method.listServices, (request) => {
      const { page, more } = pageOf(this.#services, request, 1000);
      const services = page.map(([name, { instances }]) => {
        const healthy = instances.filter(({ health }) => health !== Health.CRITICAL).length;
        return { name, instances: instances.length, healthy };
      });
      return { services, more };
    });
  }

  /** find returns an instance if its registration has this token. 0 matches any token. */
  #find(service: string, id: string, token: bigint): Instance | undefined {
    return this.#services.get(service)?.instances.find((one) => one.id === id && (token === 0n || one.token === token));
  }

  #register(said: Instance, lease: bigint, token: bigint, formerToken: bigint): bigint {
    const { service, id } = said;
    checkService(service);
    checkName("instance.id", id, 128);
    checkAddress(said.address);
    if (said.port > 65_535) {
      throw invalid("instance.port", "must be 1 to 65535, or 0 for none");
    }
    if (said.weight > 1000) {
      throw invalid("instance.weight", "must be 1 to 1000, or 0 for 100");
    }
    const before = this.#find(service, id, 0n);
    if (token !== 0n && before?.token !== token) {
      throw gone();
    }
    if (formerToken !== 0n && before !== undefined && before.token !== formerToken) {
      throw new Refused("NAME_TAKEN", "another process has registered under the id of the instance");
    }
    if (before !== undefined) {
      this.#leases.unhang(before.token);
    }
    const given = token || this.#space.nextToken();
    const since = (token !== 0n && before?.since) || timestampFromMs(this.#space.clock.now);
    this.#leases.hang(lease, given, () => this.#remove(service, given));
    const own = { health: said.health || Health.PASSING, healthNote: said.healthNote };
    const { usesToken = false, override } = (token || formerToken ? this.#reportsOf(service, id) : undefined) ?? {};
    this.#reports.set(`${service}/${id}`, { usesToken: usesToken || token !== 0n, ...(override && { override: { ...override, own } }) });
    const status = override ? { health: Health.CRITICAL, healthNote: override.note } : own;
    this.#set(service, { ...said, ...status, weight: said.weight || 100, lease, token: given, since, doubtful: false });
    return given;
  }

  #reportsOf(service: string, id: string): Reports | undefined {
    const reports = this.#reports.get(`${service}/${id}`);
    return (reports?.expiresAt ?? Number.POSITIVE_INFINITY) > this.#space.clock.now ? reports : undefined;
  }

  /** setHealth follows `applyHealth` in the server's `registry/override.go`. */
  #setHealth(instance: Instance, status: Status, byInstance: boolean): void {
    const { service, id } = instance;
    const { usesToken = false, override } = this.#reportsOf(service, id) ?? {};
    const record = (reports: Reports) => this.#reports.set(`${service}/${id}`, reports);
    if (byInstance && override) {
      record({ usesToken: true, override: { ...override, own: status } });
      return;
    }
    const overrides = !byInstance && status.health === Health.CRITICAL;
    const own = override?.own ?? { health: instance.health, healthNote: instance.healthNote };
    record(overrides ? { usesToken, override: { note: status.healthNote, own } } : { usesToken: usesToken || byInstance });
    this.#set(service, { ...instance, ...(override && usesToken && own.health > status.health ? own : status) });
  }

  #set(service: string, instance: Instance): void {
    const others = (this.#services.get(service)?.instances ?? []).filter(({ id }) => id !== instance.id);
    const instances = [...others, instance].sort((a, b) => (ordered(a.id) < ordered(b.id) ? -1 : 1));
    this.#services.set(service, { version: this.#space.nextToken(), instances });
  }

  #remove(service: string, token: bigint): void {
    const all = this.#services.get(service)?.instances ?? [];
    const key = `${service}/${all.find((one) => one.token === token)?.id ?? ""}`;
    const reports = this.#reports.get(key);
    if (reports?.override) {
      this.#reports.set(key, { ...reports, expiresAt: this.#space.clock.now + overrideKeptMs });
    } else {
      this.#reports.delete(key);
    }
    const instances = all.filter((one) => one.token !== token);
    if (instances.length === 0) {
      this.#services.delete(service);
    } else {
      this.#services.set(service, { version: this.#space.nextToken(), instances });
    }
  }
}

function gone(): Refused {
  return new Refused("INSTANCE_NOT_FOUND", "the service has no such instance: register it again if it should be there");
}

function checkService(name: string): void {
  const label = "(?!-)[a-z0-9_-]{1,63}(?<!-)";
  if (name.length > 200 || !new RegExp(`^${label}(\\.${label})*$`).test(name)) {
    throw invalid("service", "must be a DNS name in lower case, such as orders or orders.eu");
  }
}

function checkAddress(address: string): void {
  const ipv6 = /^[0-9a-fA-F:]*:[0-9a-fA-F:]*:[0-9a-fA-F:.]*$/;
  const host = /^(?!-)[a-zA-Z0-9_-]{1,63}(?<!-)(\.(?!-)[a-zA-Z0-9_-]{1,63}(?<!-))*\.?$/;
  if (!ipv6.test(address) && !host.test(address)) {
    throw invalid("instance.address", "must be an IP address or a host name alone, without a port");
  }
}

function matches({ healthy, zone, metadata }: ResolveServiceRequest, instance: Instance): boolean {
  const wanted = Object.entries(metadata).every(([name, value]) => instance.metadata[name] === value);
  return wanted && (!healthy || instance.health !== Health.CRITICAL) && (zone === "" || instance.zone === zone);
}
