import { create } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import {
  type JoinWorkGroupRequest,
  WorkGroupService,
  type WorkGroupSettings,
  WorkGroupSettingsSchema,
} from "../gen/flotilla/v1/workgroup_pb.js";
import { msOf } from "../time.js";
import { Group, type Worker } from "./group.js";
import { Table } from "./journal.js";
import type { Leases } from "./leases.js";
import { pageOf } from "./names.js";
import { checkName, invalid, missing, Refused } from "./refused.js";
import type { Space } from "./space.js";

const partitionsMax = 4096;

/** The work groups of a namespace. They do not require progress reports. */
export class WorkGroups {
  readonly #space: Space;
  readonly #leases: Leases;
  readonly #groups: Table<string, Group>;

  constructor(space: Space, leases: Leases) {
    this.#space = space;
    this.#leases = leases;
    this.#groups = new Table(space.journal);
    space.fenced((fence) => {
      const slash = fence.lock.lastIndexOf("/");
      return this.#groups.get(fence.lock.slice(0, slash))?.holds(fence, Number(fence.lock.slice(slash + 1))) ?? false;
    });
    this.#serveWorkers();
    this.#serveGroups();
  }

  #serveWorkers(): void {
    const { method } = WorkGroupService;
    this.#space.serve(method.joinWorkGroup, (request) => this.#join(request));
    this.#space.serveWait(method.awaitAssignment, ({ name, token, knownVersion }) => {
      const { settings } = this.#groups.get(name) ?? {};
      const worker = this.#groups.get(name)?.withToken(token) ?? noWorker();
      const present = worker.token === token; // a waiting successor has no partitions yet
      const version = present ? worker.version : 0n;
      const partitions = present ? this.#partitionsOf(name, worker) : [];
      const answer = { version, partitions, replaced: present && worker.nextToken !== 0n, ...(settings && { settings }) };
      return { answer, ready: version !== knownVersion };
    });
    this.#space.serve(method.releasePartitions, ({ name, token, partitionTokens }) => {
      const group = this.#open(name);
      const worker = group.withToken(token);
      if (worker?.token !== token) {
        return noWorker();
      }
      for (const partition of group.partitions) {
        if (partition.owner === worker.number && partitionTokens.includes(partition.token)) {
          group.take(partition, worker.nextToken === 0n);
        }
      }
      this.#pass(group, worker);
      this.#save(name, group);
      return {};
    });
    this.#space.serve(method.reportProgress, () => ({}));
    this.#space.serve(method.leaveWorkGroup, ({ name, token, forGood }) => {
      if (this.#groups.get(name)?.withToken(token) !== undefined) {
        this.#leases.unhang(token);
        this.#end(name, token, forGood);
      }
      return {};
    });
  }

  #serveGroups(): void {
    const { method } = WorkGroupService;
    this.#space.serve(method.setWorkGroup, ({ name, settings = create(WorkGroupSettingsSchema) }) => {
      checkName("name", name, 256);
      if (settings.progressWithin) {
        throw missing("progress reports in work groups");
      }
      const group = this.#groups.has(name) ? this.#open(name) : this.#make(settings);
      group.settings = settings;
      for (const { number } of group.workers) {
        group.turned.add(number);
      }
      this.#save(name, group);
      return {};
    });
    this.#space.serve(method.getWorkGroup, ({ name }) => {
      const group = this.#groups.get(name);
      if (group === undefined) {
        return {};
      }
      const workers = group.workers.map((worker) => ({
        name: worker.name,
        token: worker.token,
        lease: worker.lease,
        since: timestampFromMs(worker.since),
        away: worker.token === 0n,
        replaced: worker.nextToken !== 0n,
        partitions: this.#partitionsOf(name, worker),
      }));
      const free = group.partitions.flatMap(({ owner }, number) => (owner === 0 ? [number] : []));
      return { settings: group.settings, workers, free };
    });
    this.#space.serve(method.listWorkGroups, (request) => {
      const { page, more } = pageOf(this.#groups, request, 100);
      const groups = page.map(([name, { settings, workers }]) => {
        return { name, settings, workers: workers.filter(({ token }) => token !== 0n).length };
      });
      return { groups, more };
    });
    this.#space.serve(method.deleteWorkGroup, ({ name }) => {
      for (const { token, nextToken } of this.#groups.get(name)?.workers ?? []) {
        this.#leases.unhang(token);
        this.#leases.unhang(nextToken);
      }
      return { deleted: this.#groups.delete(name) };
    });
  }

  #make(settings: WorkGroupSettings): Group {
    if (settings.partitions === 0 || settings.partitions > partitionsMax) {
      throw invalid("settings.partitions", `must be 1 to ${partitionsMax}`);
    }
    return new Group(settings, () => this.#space.nextToken());
  }

  #open(name: string): Group {
    return this.#groups.get(name)?.copy() ?? noWorker();
  }

  #save(name: string, group: Group): void {
    group.settle();
    this.#groups.set(name, group);
  }

  #partitionsOf(name: string, worker: Worker) {
    return (this.#groups.get(name)?.of(worker) ?? []).map(({ number, token, asked }) => ({ number, token, release: asked }));
  }

  #join({ name, worker: workerName, lease, partitions, formerToken }: JoinWorkGroupRequest) {
    checkName("name", name, 256);
    checkName("worker", workerName, 256);
    if (!this.#groups.has(name) && partitions === 0) {
      throw new Refused("WORK_GROUP_NOT_FOUND", "there is no work group of this name: say how many partitions it is to have");
    }
    const group = this.#groups.get(name)?.copy() ?? this.#make(create(WorkGroupSettingsSchema, { partitions }));
    const { settings } = group;
    if (partitions !== 0 && partitions !== settings.partitions) {
      throw new Refused("WORK_GROUP_DIFFERS", "the work group has another number of partitions", {
        partitions: String(settings.partitions),
      });
    }
    const former = group.workers.find((one) => one.name === workerName);
    if (former && formerToken !== 0n && ((former.token !== 0n && former.token !== formerToken) || former.nextToken !== 0n)) {
      throw new Refused("NAME_TAKEN", "another process has joined the work group under the worker's name");
    }
    const token = this.#space.nextToken();
    this.#leases.hang(lease, token, () => this.#end(name, token, false));
    const worker = former ?? group.join(workerName);
    if (worker.token === 0n) {
      group.begin(worker, token, lease, this.#space.clock.now);
    } else {
      this.#leases.unhang(worker.nextToken); // a newer process replaces the waiting successor
      Object.assign(worker, { nextToken: token, nextLease: lease });
      group.turned.add(worker.number);
      for (const partition of group.partitions.filter(({ owner }) => owner === worker.number)) {
        group.ask(partition);
      }
      this.#pass(group, worker);
    }
    this.#save(name, group);
    return { token, settings };
  }

  /** pass replaces a worker with its successor once the worker has released all its partitions. */
  #pass(group: Group, worker: Worker): void {
    if (worker.nextToken !== 0n && group.of(worker).every(({ token }) => token === 0n)) {
      this.#leases.unhang(worker.token);
      this.#succeed(group, worker);
    }
  }

  #succeed(group: Group, worker: Worker): void {
    const { nextToken, nextLease } = worker;
    Object.assign(worker, { nextToken: 0n, nextLease: 0n });
    group.begin(worker, nextToken, nextLease, this.#space.clock.now);
  }

  /** end removes a worker or a waiting successor, which must already be detached from its lease. */
  #end(name: string, token: bigint, forGood: boolean): void {
    const group = this.#open(name);
    const worker = group.withToken(token) ?? noWorker();
    const graceMs = forGood ? 0 : msOf(group.settings.grace);
    if (worker.nextToken === token) {
      Object.assign(worker, { nextToken: 0n, nextLease: 0n });
      for (const partition of group.partitions.filter((one) => one.owner === worker.number && one.token === 0n)) {
        partition.owner = 0; // was reserved for the successor
      }
    } else if (worker.nextToken !== 0n) {
      group.takeAll(worker, false);
      this.#succeed(group, worker);
    } else if (graceMs === 0) {
      group.takeAll(worker, true);
      group.workers = group.workers.filter((one) => one !== worker);
    } else {
      group.takeAll(worker, false);
      const { now } = this.#space.clock;
      Object.assign(worker, { token: 0n, lease: 0n, since: now, awayUntil: now + graceMs });
      this.#space.at(worker.awayUntil, () => this.#look(name, worker.number));
    }
    this.#save(name, group);
  }

  /** look removes a worker that has been away for too long. */
  #look(name: string, number: number): void {
    const group = this.#groups.get(name)?.copy();
    const worker = group?.workers.find((one) => one.number === number);
    if (group && worker && worker.awayUntil !== 0 && worker.awayUntil <= this.#space.clock.now) {
      group.takeAll(worker, true);
      group.workers = group.workers.filter((one) => one !== worker);
      this.#save(name, group);
    }
  }
}

function noWorker(): never {
  throw new Refused("FENCING_TOKEN_STALE", "the token is not that of a worker: stop all work on its partitions, and join again");
}
