import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { ElectionService } from "../gen/flotilla/v1/election_pb.js";
import type { Fence } from "../gen/flotilla/v1/fence_pb.js";
import { type ClientProcess, LockService } from "../gen/flotilla/v1/lock_pb.js";
import { Table } from "./journal.js";
import type { Leases } from "./leases.js";
import { pageOf } from "./names.js";
import { checkName, checkSize, invalid, Refused } from "./refused.js";
import type { Space } from "./space.js";

const nameBytesMax = 1024;
const valueBytesMax = 4096;
const holdersMax = 1000;
const waitersTold = 100;

/** A Claim holds a lock, or waits for it. */
interface Claim {
  readonly token: bigint;
  readonly lease: bigint;
  readonly shared: boolean;
  readonly value: Uint8Array;
  readonly since: number;
  readonly holds: boolean;
  readonly process: ClientProcess | undefined;
}

/** A Line is the state of a held lock: its holders, then its waiters, in arrival order. */
interface Line {
  readonly election: boolean;
  readonly permits: number;
  /** For an election, changes whenever the leader or its value changes. */
  readonly version: bigint;
  readonly claims: readonly Claim[];
}

interface Wish {
  readonly name: string;
  readonly lease: bigint;
  readonly lineUp: boolean;
  readonly process: ClientProcess | undefined;
  readonly election?: boolean;
  readonly permits?: number;
  readonly shared?: boolean;
  readonly value?: Uint8Array;
}

/** The locks and elections of a namespace. They share the same names and the same wait queue logic. */
export class Locks {
  readonly #space: Space;
  readonly #leases: Leases;
  readonly #lines: Table<string, Line>;

  constructor(space: Space, leases: Leases) {
    this.#space = space;
    this.#leases = leases;
    this.#lines = new Table(space.journal);
    space.fenced((fence) => this.#holds(fence));
    this.#serveLocks();
    this.#serveElections();
  }

  #serveLocks(): void {
    const { method } = LockService;
    this.#space.serve(method.acquireLock, ({ name, lease, lineUp, process, permits, shared }) => {
      if (permits > holdersMax) {
        throw invalid("permits", `must be 1 to ${holdersMax}, or 0 for a lock that is not counted`);
      }
      if (permits > 0 && shared) {
        throw invalid("shared", "is of locks that are not counted: leave it or permits out");
      }
      return this.#claim({ name, lease, lineUp, process, permits, shared: shared || permits > 0 });
    });
    this.#space.serveWait(method.awaitLock, ({ name, token, untilLost }) => this.#look(name, token, untilLost));
    this.#space.serve(method.releaseLock, ({ name, token }) => this.#release(name, token, false));
    this.#space.serve(method.getLock, ({ name }) => {
      const line = this.#lines.get(name);
      return line ? { lock: tell(name, line) } : {};
    });
    this.#space.serve(method.forceReleaseLock, ({ name, token }) => {
      const line = this.#lines.get(name);
      const released = (line?.claims ?? []).filter((claim) => (token === 0n ? claim.holds : claim.token === token));
      for (const claim of released) {
        this.#leases.unhang(claim.token);
      }
      if (line !== undefined) {
        const claims = line.claims.filter((claim) => !released.includes(claim)); // remove them together, so that none inherits the lock
        this.#settle(
          name,
          { ...line, claims },
          released.some(({ holds }) => holds),
        );
      }
      return { released: released.map((claim) => tellClaim(claim, line?.permits ?? 0)) };
    });
    this.#space.serve(method.listLocks, (request) => {
      const { page, more } = pageOf(this.#lines, request, 1000);
      return { locks: page.map(([name, line]) => ({ ...tell(name, line), waiters: [] })), more };
    });
  }

  #serveElections(): void {
    const { method } = ElectionService;
    this.#space.serve(method.campaign, ({ name, lease, lineUp, process, value }) => {
      checkSize("candidate_value_bytes_max", value.length, valueBytesMax);
      return this.#claim({ name, lease, lineUp, process, value, election: true });
    });
    this.#space.serveWait(method.awaitLeadership, ({ name, token, untilLost }) => this.#look(name, token, untilLost));
    this.#space.serve(method.resign, ({ name, token }) => this.#release(name, token, true));
    this.#space.serve(method.proclaim, ({ name, token, value }) => {
      checkSize("candidate_value_bytes_max", value.length, valueBytesMax);
      const line = this.#kind(name, true) ?? noClaim();
      const claim = claimOf(line, token);
      const claims = line.claims.map((one) => (one === claim ? { ...one, value } : one));
      this.#settle(name, { ...line, claims }, claim.holds);
      return {};
    });
    this.#space.serveWait(method.leader, ({ name, knownVersion }) => {
      const line = this.#kind(name, true);
      const { version = 0n, claims: [first] = [] } = line ?? {};
      const leader = first && { token: first.token, lease: first.lease, value: first.value, since: timestampFromMs(first.since) };
      return { answer: { version, ...(leader && { leader }) }, ready: version !== knownVersion };
    });
  }

  #holds({ lock, token }: Fence): boolean {
    return this.#lines.get(lock)?.claims.some((claim) => claim.holds && claim.token === token) ?? false;
  }

  /** kind returns a lock's state. It rejects a request for a different kind, such as an election on a lock. */
  #kind(name: string, election: boolean, permits = 0): Line | undefined {
    const line = this.#lines.get(name);
    if (line !== undefined && (line.election !== election || line.permits !== permits)) {
      const kind = line.election ? "election" : line.permits > 0 ? "counted" : "lock";
      throw new Refused("LOCK_DIFFERS", "the name is that of another kind of lock as long as somebody holds it", {
        kind,
        ...(line.permits > 0 && { permits: String(line.permits) }),
      });
    }
    return line;
  }

  #claim({ name, lease, lineUp, process, election = false, permits = 0, shared = false, value = new Uint8Array() }: Wish) {
    checkName("name", name, nameBytesMax);
    if (lease <= 0n) {
      throw invalid("lease", "must be the id of a lease");
    }
    const line = this.#kind(name, election, permits) ?? { election, permits, version: 0n, claims: [] };
    const ahead = line.claims.filter(({ holds }) => !holds).length;
    const waiting = ahead > 0 || !admits(line, line.claims, shared); // no claim may skip the wait queue
    if (waiting && !lineUp) {
      throw new Refused("LOCK_HELD", election ? "somebody else leads" : "the lock is held");
    }
    const token = this.#space.nextToken();
    this.#leases.hang(lease, token, () => this.#leave(name, token));
    const claim = { token, lease, shared, value, process, since: this.#space.clock.now, holds: false };
    this.#settle(name, { ...line, claims: [...line.claims, claim] }, false);
    return { token, waiting, ahead };
  }

  /** look reports whether a claim holds the lock. The claim must exist. */
  #look(name: string, token: bigint, untilLost: boolean) {
    const { holds } = claimOf(this.#lines.get(name), token);
    return { answer: { waiting: !holds }, ready: holds && !untilLost };
  }

  #release(name: string, token: bigint, election: boolean) {
    const line = this.#lines.get(name);
    claimOf(line, token);
    if (line?.election !== election && !this.#space.whole) {
      throw new Refused("LOCK_DIFFERS", `the fencing token is one of ${election ? "a lock" : "an election"}`, {
        kind: election ? "lock" : "election",
      });
    }
    this.#leases.unhang(token);
    this.#leave(name, token);
    return {};
  }

  #leave(name: string, token: bigint): void {
    const line = this.#lines.get(name);
    if (line !== undefined) {
      const claims = line.claims.filter((claim) => claim.token !== token);
      this.#settle(name, { ...line, claims }, claimOf(line, token).holds);
    }
  }

  /** settle grants the lock to eligible waiters. `turned` means that the holders have already changed. */
  #settle(name: string, line: Line, turned: boolean): void {
    const claims: Claim[] = [];
    for (const claim of line.claims) {
      const first = claims.every(({ holds }) => holds);
      const begins = !claim.holds && first && admits(line, claims, claim.shared);
      claims.push(begins ? { ...claim, holds: true, since: this.#space.clock.now } : claim);
      turned ||= begins;
    }
    if (claims.length === 0) {
      this.#lines.delete(name);
    } else {
      const version = turned && line.election ? this.#space.nextToken() : line.version;
      this.#lines.set(name, { ...line, claims, version });
    }
  }
}

/** admits reports whether another claim can share the lock with the given holders. */
function admits(line: Line, claims: readonly Claim[], shared: boolean): boolean {
  const holders = claims.filter(({ holds }) => holds);
  return holders.length === 0 || (shared && holders.every((holder) => holder.shared) && holders.length < (line.permits || holdersMax));
}

function claimOf(line: Line | undefined, token: bigint): Claim {
  return line?.claims.find((claim) => claim.token === token) ?? noClaim();
}

function noClaim(): never {
  throw new Refused("FENCING_TOKEN_STALE", "the fencing token neither holds the lock nor waits for it: take the lock anew if it is needed");
}

function tellClaim({ token, lease, shared, since, holds, process }: Claim, permits: number) {
  return { token, lease, shared: shared && permits === 0, since: timestampFromMs(since), waiting: !holds, process, credential: "memory" };
}

function tell(name: string, { permits, election, claims }: Line) {
  const [holders, waiters] = [claims.filter(({ holds }) => holds), claims.filter(({ holds }) => !holds)];
  return {
    name,
    permits,
    election,
    holderCount: holders.length,
    waiterCount: waiters.length,
    holders: holders.map((claim) => tellClaim(claim, permits)),
    waiters: waiters.slice(0, waitersTold).map((claim) => tellClaim(claim, permits)),
  };
}
