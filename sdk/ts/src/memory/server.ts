import { create, type DescMethod, type DescMethodUnary, type DescService, type Message } from "@bufbuild/protobuf";
import { type Any, anyPack, anyUnpack, timestampFromMs } from "@bufbuild/protobuf/wkt";
import { Code, ConnectError, type ConnectRouter, createRouterTransport, type Transport } from "@connectrpc/connect";
import { ConfigService } from "../gen/flotilla/v1/config_pb.js";
import { ElectionService } from "../gen/flotilla/v1/election_pb.js";
import { KVService, type Operation, type OperationResult, OperationResultSchema } from "../gen/flotilla/v1/kv_pb.js";
import { LeaseService } from "../gen/flotilla/v1/lease_pb.js";
import { LockService } from "../gen/flotilla/v1/lock_pb.js";
import { QueueService } from "../gen/flotilla/v1/queue_pb.js";
import { RateLimitService } from "../gen/flotilla/v1/ratelimit_pb.js";
import { RegistryService } from "../gen/flotilla/v1/registry_pb.js";
import { ScheduleService } from "../gen/flotilla/v1/schedule_pb.js";
import { TenantService } from "../gen/flotilla/v1/tenant_pb.js";
import { WatchService } from "../gen/flotilla/v1/watch_pb.js";
import { WorkGroupService } from "../gen/flotilla/v1/workgroup_pb.js";
import { durationOf } from "../time.js";
import type { WaitChannel } from "../waits.js";
import { Clock } from "./clock.js";
import { Configs } from "./configs.js";
import { Keys } from "./keys.js";
import { Leases } from "./leases.js";
import { Locks } from "./locks.js";
import { pageOf } from "./names.js";
import { Queues } from "./queues.js";
import { RateLimits } from "./rate-limits.js";
import { invalid, missing, Refused } from "./refused.js";
import { Registry } from "./registry.js";
import { Schedules } from "./schedules.js";
import { Space } from "./space.js";
import { watch } from "./watches.js";
import { WorkGroups } from "./workgroups.js";

/** The services that run in a namespace. Methods without a handler return `UNIMPLEMENTED`. */
const services: readonly DescService[] = [
  KVService,
  LeaseService,
  LockService,
  ElectionService,
  QueueService,
  ScheduleService,
  RegistryService,
  ConfigService,
  WorkGroupService,
  RateLimitService,
];

const methods = services.flatMap((service) => service.methods).filter((method) => method.methodKind === "unary") as DescMethodUnary[];
const byRequest = new Map(methods.map((method) => [method.input.typeName, method]));

/** The parts of a namespace that the server accesses directly. */
interface Namespace {
  readonly space: Space;
  readonly leases: Leases;
  readonly keys: Keys;
  readonly madeAt: number;
}

/** The duration of one wait, after which the client repeats the request. */
const waitMs = 3_600_000;

/** An in-memory server for one tenant. */
export class Server implements WaitChannel {
  readonly clock = new Clock();
  readonly #namespaces = new Map([["default", this.#make()]]);

  /** Returns a transport to this server. It ignores timeouts, because a test may advance the clock by any amount. */
  transport(): Transport {
    const { unary, stream } = createRouterTransport((router) => this.#route(router));
    return {
      unary: (method, signal, _timeoutMs, ...rest) => unary(method, signal, undefined, ...rest).catch(explainUnrouted(method)),
      stream: (method, signal, _timeoutMs, ...rest) => stream(method, signal, undefined, ...rest).catch(explainUnrouted(method)),
    };
  }

  /** Implements `WaitChannel`. */
  async wait(query: Any, signal: AbortSignal): Promise<boolean> {
    const method = byRequest.get(query.typeUrl.replace(/.*\//, ""));
    const request = method && (anyUnpack(query, method.input) as Message & { namespace: string });
    if (request === undefined) {
      throw missing(query.typeUrl);
    }
    await handle(() => this.namespace(request.namespace).space.wait({ ...request, wait: durationOf(waitMs) }, signal));
    return true;
  }

  namespace(name: string): Namespace {
    this.clock.catchUp();
    const found = this.#namespaces.get(name || "default");
    if (found === undefined) {
      throw new Refused("NAMESPACE_NOT_FOUND", "the namespace does not exist: create it with tenant.createNamespaces");
    }
    return found;
  }

  #make(): Namespace {
    const space = new Space(this.clock);
    const leases = new Leases(space);
    const keys = new Keys(space, leases, new RateLimits(space));
    const queues = new Queues(space, leases);
    for (const Part of [Locks, Registry, WorkGroups]) {
      new Part(space, leases);
    }
    new Schedules(space, queues);
    new Configs(space);
    return { space, leases, keys, madeAt: this.clock.now };
  }

  #route(router: ConnectRouter): void {
    for (const method of methods) {
      router.rpc(method, (request: Message & { namespace?: string }, { signal }) =>
        handle(() => this.namespace(request.namespace ?? "").space.wait(request, signal)),
      );
    }
    router.rpc(KVService.method.batch, ({ operations }) => ({ results: operations.map((operation) => this.#operate(operation)) }));
    const server = this;
    router.rpc(WatchService.method.watchOne, async function* ({ watch: request }, { signal }) {
      if (request !== undefined) {
        const { space, keys } = await handle(() => server.namespace(request.namespace));
        for await (const response of watch(space, keys, request, signal)) {
          yield { watch: response };
        }
      }
    });
    this.#routeTenant(router);
  }

  #routeTenant(router: ConnectRouter): void {
    const { createNamespaces, listNamespaces, deleteNamespaces } = TenantService.method;
    router.rpc(createNamespaces, ({ names }) => handle(() => this.#create(names)));
    router.rpc(listNamespaces, ({ pageSize, pageToken }) => {
      const { page, more } = pageOf(this.#namespaces, { prefix: "", after: pageToken, limit: pageSize }, 1000);
      return { namespaces: page.map(([name, made]) => describe(name, made)), nextPageToken: more ? (page.at(-1)?.[0] ?? "") : "" };
    });
    router.rpc(deleteNamespaces, ({ names }) =>
      handle(() => {
        names.map((name) => this.namespace(name)); // check all names before deleting any
        for (const name of names) {
          this.#namespaces.delete(name);
        }
        return {};
      }),
    );
  }

  #create(names: readonly string[]) {
    for (const name of names) {
      if (!/^(?!-)[a-z0-9-]{1,63}(?<!-)$/.test(name)) {
        throw invalid("name", "must have 1 to 63 of the characters a-z, 0-9 and -, and none of these at its ends");
      }
      if (this.#namespaces.has(name)) {
        throw new Refused("ALREADY_EXISTS", `the namespace "${name}" exists already`, { name });
      }
    }
    const namespaces = names.map((name) => {
      const made = this.#make();
      this.#namespaces.set(name, made);
      return describe(name, made);
    });
    return { namespaces };
  }

  /** Runs one operation of a batch. An error affects only that operation. */
  #operate({ id, operation }: Operation): OperationResult {
    let result: OperationResult["result"];
    try {
      if (operation.case === "call") {
        const method = byRequest.get(operation.value.typeUrl.replace(/.*\//, ""));
        const request = method && anyUnpack(operation.value, method.input);
        if (method === undefined || request === undefined) {
          throw missing(operation.value.typeUrl);
        }
        result = { case: "call", value: anyPack(method.output, this.#answer(request)) };
      } else if (operation.case === undefined) {
        throw invalid("operation", "one must be set");
      } else {
        // A result uses the same oneof case as its request.
        result = { case: operation.case, value: this.#answer(operation.value) } as OperationResult["result"];
      }
    } catch (error) {
      if (!(error instanceof Refused)) {
        throw error;
      }
      result = { case: "error", value: error.toMessage() };
    }
    return create(OperationResultSchema, { id, result });
  }

  #answer(request: Message & { namespace?: string }): Message {
    return this.namespace(request.namespace ?? "").space.answer(request);
  }
}

/** Converts the router's error for a method without a route, which the client would mistake for a wrong URL. */
function explainUnrouted(method: DescMethod): (error: unknown) => never {
  return (error) => {
    throw error instanceof ConnectError && error.code === Code.Unimplemented ? missing(method.name).toCall() : error;
  };
}

function describe(name: string, { madeAt }: Namespace) {
  return { name, createTime: timestampFromMs(madeAt) };
}

/** Runs a handler, and converts a rejection to the error that a real server sends. */
async function handle<T>(answer: () => T | Promise<T>): Promise<T> {
  try {
    return await answer();
  } catch (error) {
    throw error instanceof Refused ? error.toCall() : error;
  }
}
