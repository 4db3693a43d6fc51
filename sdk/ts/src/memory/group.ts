import type { Fence } from "../gen/flotilla/v1/fence_pb.js";
import type { WorkGroupSettings } from "../gen/flotilla/v1/workgroup_pb.js";

/** A Worker is a member of a group. While it is away, its token is 0 and its partitions stay reserved. */
export interface Worker {
  readonly number: number;
  readonly name: string;
  token: bigint;
  lease: bigint;
  since: number;
  awayUntil: number;
  /** The token of a successor with the same name, which takes over once this worker has stopped. */
  nextToken: bigint;
  nextLease: bigint;
  /** Changes whenever the worker's partitions change. */
  version: bigint;
}

/** A Partition records its owner's worker number, or 0 if it is unassigned. */
export interface Partition {
  owner: number;
  /** The active owner's fencing token, or 0 if there is no active owner. */
  token: bigint;
  /** The owner was asked to release it. */
  asked: boolean;
}

/** A Group is the mutable state of a work group during a commit: its workers and their partitions. */
export class Group {
  settings: WorkGroupSettings;
  workers: Worker[];
  partitions: Partition[];
  #last: number;
  /** The numbers of the workers whose partitions have changed. */
  readonly turned = new Set<number>();
  readonly #nextToken: () => bigint;

  constructor(settings: WorkGroupSettings, nextToken: () => bigint, before?: Group) {
    this.settings = settings;
    this.#nextToken = nextToken;
    this.workers = (before?.workers ?? []).map((worker) => ({ ...worker }));
    this.partitions = (before?.partitions ?? []).map((partition) => ({ ...partition }));
    this.#last = before === undefined ? 0 : before.#last;
  }

  /** copy returns a copy to modify, so that the stored group stays unchanged. */
  copy(): Group {
    return new Group(this.settings, this.#nextToken, this);
  }

  join(name: string): Worker {
    const none = { token: 0n, lease: 0n, since: 0, awayUntil: 0, nextToken: 0n, nextLease: 0n, version: 0n };
    const worker = { number: ++this.#last, name, ...none };
    this.workers.push(worker);
    return worker;
  }

  /** withToken finds a worker by its own token or its successor's token. */
  withToken(token: bigint): Worker | undefined {
    return this.workers.find((worker) => token !== 0n && (worker.token === token || worker.nextToken === token));
  }

  of(worker: Worker): (Partition & { number: number })[] {
    return this.partitions.flatMap((partition, number) => (partition.owner === worker.number ? [{ ...partition, number }] : []));
  }

  holds({ token }: Fence, number: number): boolean {
    return token !== 0n && this.partitions[number]?.token === token;
  }

  /** begin activates a worker, and assigns it the partitions that were reserved for it. */
  begin(worker: Worker, token: bigint, lease: bigint, now: number): void {
    Object.assign(worker, { token, lease, since: now, awayUntil: 0 });
    this.turned.add(worker.number);
    for (const partition of this.partitions) {
      if (partition.owner === worker.number) {
        this.#own(partition, worker);
      }
    }
  }

  #own(partition: Partition, worker: Worker): void {
    partition.owner = worker.number;
    partition.asked = false;
    if (worker.token !== 0n) {
      this.turned.add(worker.number);
      partition.token = this.#nextToken();
    }
  }

  /** take revokes a partition from its active owner. Unless `free` is set, it stays reserved for that worker. */
  take(partition: Partition, free: boolean): void {
    if (partition.token !== 0n) {
      this.turned.add(partition.owner);
      partition.token = 0n;
      partition.asked = false;
    }
    if (free) {
      partition.owner = 0;
    }
  }

  takeAll(worker: Worker, free: boolean): void {
    for (const partition of this.partitions.filter(({ owner }) => owner === worker.number)) {
      this.take(partition, free);
    }
  }

  /** ask asks a worker to release a partition. */
  ask(partition: Partition): void {
    if (!partition.asked && partition.token !== 0n) {
      partition.asked = true;
      this.turned.add(partition.owner);
    }
  }

  /** settle assigns free partitions, and asks workers to release their excess partitions. */
  settle(): void {
    this.#resize();
    this.#share();
    for (const worker of this.workers.filter(({ number }) => this.turned.has(number))) {
      worker.version = this.#nextToken();
    }
  }

  #resize(): void {
    const wanted = this.settings.partitions;
    while (this.partitions.length < wanted) {
      this.partitions.push({ owner: 0, token: 0n, asked: false });
    }
    for (const partition of this.partitions.slice(wanted)) {
      partition.owner = partition.token === 0n ? 0 : partition.owner;
      this.ask(partition);
    }
    while (this.partitions.length > wanted && this.partitions.at(-1)?.owner === 0) {
      this.partitions.pop();
    }
  }

  /** share balances the partitions with as few moves as possible. */
  #share(): void {
    const partitions = this.partitions.slice(0, this.settings.partitions);
    const steady = this.workers.filter(({ token, nextToken }) => token !== 0n && nextToken === 0n);
    const shares = steady.map((worker) => {
      const own = partitions.filter(({ owner }) => owner === worker.number);
      const has = own.filter(({ asked }) => !asked).length;
      return { worker, has, due: 0, asked: has < own.length };
    });
    const of = (owner: number) => shares.find(({ worker }) => worker.number === owner);
    const all = partitions.filter(({ owner }) => owner === 0 || of(owner)).length; // the rest are reserved
    shares.sort((a, b) => b.has - a.has);
    shares.forEach((share, i) => {
      share.due = Math.floor(all / shares.length) + (i < all % shares.length ? 1 : 0);
    });
    for (const partition of partitions.toReversed()) {
      const share = of(partition.owner);
      if (share && share.has > share.due && !partition.asked) {
        this.ask(partition);
        share.has--;
      }
    }
    // Assign round-robin, so that every worker can start. Workers with pending releases come last, because they may get those partitions
    // back.
    const first = shares.filter((share) => share.has < share.due && !share.asked);
    const last = shares.filter((share) => share.has < share.due && share.asked);
    for (const partition of partitions.filter(({ owner }) => owner === 0)) {
      const line = first.length > 0 ? first : last;
      const share = line.shift();
      if (share !== undefined) {
        this.#own(partition, share.worker);
        if (++share.has < share.due) {
          line.push(share);
        }
      }
    }
  }
}
