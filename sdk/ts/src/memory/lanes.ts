import { type Journal, Table } from "./journal.js";

/** Stored is a message in a queue. */
export interface Stored {
  readonly id: bigint;
  readonly body: Uint8Array;
  readonly attributes: Record<string, string>;
  readonly priority: number;
  readonly group: string;
  readonly sentAt: number;
  /** The number of unacknowledged deliveries. */
  readonly deliveries: number;
  /** When the message's retention period ends. */
  readonly keptUntil: number;
  /** For a dead letter, the source queue. */
  readonly deadFrom: string;
  /** The reason for the last failed delivery, or for dead-lettering. */
  readonly reason: string;
  /** For a dead letter, the delivery count in the source queue. */
  readonly deadDeliveries: number;
  /** The queue holds at most one message per unique key. Empty if not set. */
  readonly uniqueKey: string;
  /** Whether the unique key is released once the message is received. */
  readonly uniqueUntilBegun: boolean;
  /** Called when the message leaves the queue. */
  readonly gone: (() => void) | undefined;
}

/** A Lane holds the messages with the same group and priority. */
export interface Lane {
  readonly priority: number;
  readonly group: string;
  /** Messages awaiting redelivery, which are delivered first. */
  readonly back: readonly Stored[];
  readonly line: readonly Stored[];
  readonly inFlight: number;
  /** The lane's position among the ready lanes, or 0 if it is not ready. */
  readonly place: number;
  /** Delivery is paused until this time. 0 means not paused. */
  readonly heldUntil: number;
  /** Whether the lane is blocked by its first message. */
  readonly stopped: boolean;
}

/** The lanes of a queue, served round-robin. Higher priorities come first, and then lanes with fewer messages in flight. */
export class Lanes {
  readonly #lanes: Table<string, Lane>;
  /** The groups that are blocked by their limits. */
  readonly #full: Table<string, true>;
  #places = 0;

  constructor(journal: Journal) {
    this.#lanes = new Table(journal);
    this.#full = new Table(journal);
  }

  all(): Lane[] {
    return [...this.#lanes.values()];
  }

  of({ priority, group }: { priority: number; group: string }): Lane {
    const none = { back: [], line: [], inFlight: 0, place: 0, heldUntil: 0, stopped: false };
    return this.#lanes.get(`${priority} ${group}`) ?? { priority, group, ...none };
  }

  /** set stores a lane. The lane moves to the back if it was just served or its load changed. */
  set(lane: Lane, fifo: boolean, served = false): void {
    const key = `${lane.priority} ${lane.group}`;
    const ready = lane.back.length + lane.line.length > 0;
    const before = this.of(lane);
    if (!ready && lane.inFlight === 0) {
      this.#lanes.delete(key);
      return;
    }
    const servable = ready && !lane.stopped && lane.heldUntil === 0 && (lane.inFlight === 0 || !fifo) && !this.#full.has(lane.group);
    const stays = before.place > 0 && !served && load(before) === load(lane);
    this.#lanes.set(key, { ...lane, place: !servable ? 0 : stays ? before.place : ++this.#places });
  }

  /** limit records whether a group is blocked by its limits. */
  limit(group: string, full: boolean, fifo: boolean): void {
    if (full === this.#full.has(group)) {
      return;
    }
    if (full) {
      this.#full.set(group, true);
    } else {
      this.#full.delete(group);
    }
    for (const lane of this.all().filter((one) => one.group === group)) {
      this.set(lane, fifo);
    }
  }

  /** first returns the lane to serve next. */
  first(): Lane | undefined {
    let first: Lane | undefined;
    for (const lane of this.#lanes.values()) {
      if (lane.place > 0 && (first === undefined || order(lane, first) < 0)) {
        first = lane;
      }
    }
    return first;
  }

  clear(): void {
    this.#lanes.clear();
  }
}

function order(a: Lane, b: Lane): number {
  return b.priority - a.priority || load(a) - load(b) || a.place - b.place;
}

/** load is a coarse measure of a lane's in-flight messages, which ignores small differences. */
function load({ inFlight }: Lane): number {
  return 32 - Math.clz32(inFlight / 8);
}
