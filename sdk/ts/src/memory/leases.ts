import type { Duration } from "@bufbuild/protobuf/wkt";
import { LeaseService } from "../gen/flotilla/v1/lease_pb.js";
import { durationOf, msOf } from "../time.js";
import { Table } from "./journal.js";
import { invalid, Refused } from "./refused.js";
import type { Space } from "./space.js";

const idsMax = 10_000;
const ttlSecondsMax = 9_000_000_000;

/** Validates a TTL, and rounds it up to whole seconds. */
export function ttlMsOf(ttl: Duration | undefined): number {
  const seconds = Math.ceil(msOf(ttl) / 1000);
  if (!(seconds >= 1 && seconds <= ttlSecondsMax)) {
    throw invalid("ttl", `must be 1 s to ${ttlSecondsMax} s`);
  }
  return seconds * 1000;
}

interface Lease {
  readonly ttlMs: number;
  readonly endsAt: number;
}

/** A resource other than a key that is attached to a lease. */
interface Hung {
  readonly lease: bigint;
  readonly ended: () => void;
}

/** Callbacks that list and delete the keys attached to a lease. */
interface Attached {
  keysOf(lease: bigint): Uint8Array[];
  end(lease: bigint, expired: boolean): number;
  /** The namespace's revision. */
  revision(): bigint;
}

/** The leases of a namespace, and the resources attached to them. */
export class Leases {
  readonly #space: Space;
  readonly #leases: Table<bigint, Lease>;
  /** Maps each lease created by a write with a TTL to its key. */
  readonly #dedicated: Table<bigint, string>;
  /** The attached resources, by token or receipt. */
  readonly #hung: Table<bigint | string, Hung>;
  /** The leases that the client keeps alive, each with a callback that reports its loss. */
  readonly #held = new Map<bigint, () => void>();
  #attached: Attached = { keysOf: () => [], end: () => 0, revision: () => 1n };
  /** The last generated lease ID. Generated IDs are far from those that callers choose. */
  #last = 1n << 40n;

  constructor(space: Space) {
    this.#space = space;
    this.#leases = new Table(space.journal);
    this.#dedicated = new Table(space.journal);
    this.#hung = new Table(space.journal);
    const { method } = LeaseService;
    space.serve(method.grantLease, ({ id, ttl }) => this.#grant(id, ttlMsOf(ttl)));
    space.serve(method.keepAlive, ({ ids }) => ({ leases: ids.map((id) => ({ id, ttl: durationOf(this.#renew(id)) })) }));
    space.serve(method.revokeLease, ({ id }) => {
      this.check(id);
      const deleted = BigInt(this.#end(id, false));
      return { deleted, revision: this.#attached.revision() };
    });
    space.serve(method.getLease, ({ id, keys }) => {
      const { ttlMs } = this.check(id);
      const remainingTtl = durationOf(this.remainingMs(id));
      return { id, grantedTtl: durationOf(ttlMs), remainingTtl, keys: keys ? this.#attached.keysOf(id) : [] };
    });
    space.serve(method.listLeases, ({ afterId, limit }) => {
      const ids = [...this.#leases.keys()].filter((id) => id > afterId).sort((a, b) => (a < b ? -1 : 1));
      const count = limit || idsMax;
      return { ids: ids.slice(0, count), more: ids.length > count };
    });
  }

  /** attach registers the callbacks for keys attached to leases. */
  attach(attached: Attached): void {
    this.#attached = attached;
  }

  /** check returns a lease, or throws if it does not exist. */
  check(id: bigint): Lease {
    const lease = this.#leases.get(id);
    if (lease === undefined) {
      throw new Refused("LEASE_NOT_FOUND", "the lease does not exist or has expired: grant a new lease");
    }
    return lease;
  }

  /** hang attaches a resource to a lease by token or receipt. It is released in the commit that ends the lease. */
  hang(lease: bigint, token: bigint | string, ended: () => void): void {
    this.check(lease);
    this.#hung.set(token, { lease, ended });
  }

  unhang(token: bigint | string): void {
    this.#hung.delete(token);
  }

  /** hold pins a lease, so that it cannot expire while its client holds it. */
  hold(id: bigint, lost: () => void): void {
    if (this.#leases.has(id)) {
      this.#held.set(id, lost);
    } else {
      lost();
    }
  }

  /** leave unpins a lease, which then expires one TTL from now. */
  leave(id: bigint): void {
    if (this.#held.delete(id)) {
      this.#space.commit(() => this.#renew(id));
    }
  }

  /** Returns the time until a lease expires. */
  remainingMs(id: bigint): number {
    const { ttlMs, endsAt } = this.check(id);
    return this.#held.has(id) ? ttlMs : endsAt - this.#space.clock.now;
  }

  /** Reports whether a lease is the dedicated lease of a key. */
  owns(key: string, id: bigint): boolean {
    return this.#dedicated.get(id) === key;
  }

  /** Renews the dedicated lease of a key. Returns false if it has none, or if that would change the TTL of other attachments. */
  restartTtl(key: string, current: bigint, ttlMs: number): boolean {
    const restarts = this.owns(key, current) && (this.check(current).ttlMs === ttlMs || this.#attachments(current) === 1);
    if (restarts) {
      this.#begin(current, ttlMs);
    }
    return restarts;
  }

  /** Grants or renews the dedicated lease of a key with a TTL. */
  startTtl(key: string, current: bigint, ttlMs: number): bigint {
    if (this.restartTtl(key, current, ttlMs)) {
      return current;
    }
    const { id } = this.#grant(0n, ttlMs);
    this.#dedicated.set(id, key);
    return id;
  }

  /** Records that a key has left a lease. The lease stays until it expires, but the key's next TTL gets a new ID. */
  disown(key: string, id: bigint): void {
    if (this.owns(key, id)) {
      this.#dedicated.delete(id);
    }
  }

  #attachments(id: bigint): number {
    return this.#attached.keysOf(id).length + [...this.#hung.values()].filter(({ lease }) => lease === id).length;
  }

  #grant(wanted: bigint, ttlMs: number) {
    if (this.#leases.has(wanted)) {
      throw new Refused("LEASE_EXISTS", "a lease of this id exists: take another id, or let the server choose one");
    }
    let id = wanted;
    while (id === 0n || this.#leases.has(id)) {
      id = ++this.#last;
    }
    this.#begin(id, ttlMs);
    return { id, ttl: durationOf(ttlMs) };
  }

  #begin(id: bigint, ttlMs: number): void {
    const endsAt = this.#space.clock.now + ttlMs;
    this.#leases.set(id, { ttlMs, endsAt });
    this.#space.at(endsAt, () => this.#look(id));
  }

  #renew(id: bigint): number {
    const ttlMs = this.#leases.get(id)?.ttlMs ?? 0;
    if (ttlMs > 0) {
      this.#begin(id, ttlMs);
    }
    return ttlMs;
  }

  #look(id: bigint): void {
    const { endsAt = Number.POSITIVE_INFINITY } = this.#leases.get(id) ?? {};
    if (endsAt <= this.#space.clock.now && !this.#held.has(id)) {
      this.#end(id, true);
    }
  }

  #end(id: bigint, expired: boolean): number {
    this.#leases.delete(id);
    this.#dedicated.delete(id);
    const deleted = this.#attached.end(id, expired);
    for (const [token, { lease, ended }] of [...this.#hung]) {
      if (lease === id) {
        this.#hung.delete(token);
        ended();
      }
    }
    const lost = this.#held.get(id);
    this.#held.delete(id);
    if (lost !== undefined) {
      queueMicrotask(lost); // runs after the commit
    }
    return deleted;
  }
}
