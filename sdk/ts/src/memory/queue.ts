import type { MessageInitShape } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import {
  type GetMessageResponseSchema,
  type MessageSchema,
  MessageState,
  type NewMessage,
  type QueueSchema,
  type QueueSettings,
  type SendResultSchema,
  UniqueUntil,
} from "../gen/flotilla/v1/queue_pb.js";
import { msOf } from "../time.js";
import { Table } from "./journal.js";
import { type Lane, Lanes, type Stored } from "./lanes.js";
import type { Leases } from "./leases.js";
import { Pace } from "./pace.js";
import { checkLimits, checkMessage } from "./queuecheck.js";
import { invalid, Refused } from "./refused.js";
import type { Space } from "./space.js";

const visibilityDefaultMs = 30_000;
const dedupWindowDefaultMs = 5 * 60_000;

/** Given is an in-flight message. */
interface Given {
  readonly message: Stored;
  readonly dueAt: number;
}

interface Delayed {
  readonly message: Stored;
  readonly until: number;
}

interface First {
  readonly id: bigint;
  readonly until: number;
}

/** Options for returning a message to the queue. */
interface Comeback {
  readonly delayMs?: number;
  readonly untried?: boolean;
  readonly reason?: string;
  /** Whether to dead-letter the message. */
  readonly dies?: boolean;
}

/** The field values of a message that is not a dead letter. */
const alive = { deadFrom: "", reason: "", deadDeliveries: 0 };

/** A Queue holds the state of one queue. An unused queue is empty. */
export class Queue {
  readonly name: string;
  readonly #space: Space;
  readonly #leases: Leases;
  readonly #queueOf: (name: string) => Queue;
  readonly #settings: Table<"", QueueSettings>;
  readonly #lanes: Lanes;
  /** The in-flight messages, by receipt. */
  readonly #given: Table<string, Given>;
  readonly #delayed: Table<bigint, Delayed>;
  /** The first message of each dedup id. */
  readonly #first: Table<string, First>;
  /** The message that has each unique key. */
  readonly #holders: Table<string, bigint>;
  /** When each rate limit's bucket is full again, for each group by name and for the queue itself. */
  readonly #rested: Table<string | undefined, bigint>;
  /** Counts the changes of the settings, so that a version is never reused. */
  #settingsChanges = 0n;

  constructor(space: Space, leases: Leases, queueOf: (name: string) => Queue, name: string) {
    this.name = name;
    this.#space = space;
    this.#leases = leases;
    this.#queueOf = queueOf;
    this.#settings = new Table(space.journal);
    this.#lanes = new Lanes(space.journal);
    this.#given = new Table(space.journal);
    this.#delayed = new Table(space.journal);
    this.#first = new Table(space.journal);
    this.#holders = new Table(space.journal);
    this.#rested = new Table(space.journal);
  }

  /** The name of the dead-letter queue. */
  get #letters(): string {
    return this.settings?.deadLetterQueue || `${this.name}/dead`;
  }

  /** The version of the settings, or 0 if the queue has none. */
  get version(): bigint {
    return this.settings === undefined ? 0n : this.#settingsChanges;
  }

  get settings(): QueueSettings | undefined {
    return this.#settings.get("");
  }

  /** How many messages there are. */
  get size(): number {
    return this.#ready + this.#given.size + this.#delayed.size;
  }

  /** Whether a message can be received. */
  get servable(): boolean {
    return this.waits && this.#left() > 0;
  }

  /** Whether any waiting message is not blocked by its group's limits. */
  get waits(): boolean {
    return this.#lanes.first() !== undefined;
  }

  /** left returns how many deliveries the limits of the queue, or of one group, allow now. */
  #left(group?: string): number {
    const { most, pace } = this.#limits(group);
    const inFlight =
      group === undefined ? this.#given.size : this.#lanes.all().reduce((sum, lane) => sum + (lane.group === group ? lane.inFlight : 0), 0);
    const free = most > 0 ? Math.max(0, most - inFlight) : Number.POSITIVE_INFINITY;
    return Math.min(free, pace?.left(this.#rested.get(group) ?? 0n, this.#space.clock.now) ?? free);
  }

  #limits(group: string | undefined): { readonly most: number; readonly pace: Pace | undefined } {
    const { inFlightMax = 0, groupInFlightMax = 0, deliveriesPerSecond = 0, groupDeliveriesPerSecond = 0 } = this.settings ?? {};
    const perSecond = group === undefined ? deliveriesPerSecond : groupDeliveriesPerSecond;
    return { most: group === undefined ? inFlightMax : groupInFlightMax, pace: perSecond > 0 ? new Pace(perSecond) : undefined };
  }

  /** spend counts deliveries against a rate limit, and schedules a wake-up for throttled messages. */
  #spend(group: string | undefined, deliveries: number): void {
    const { pace } = this.#limits(group);
    const { now } = this.#space.clock;
    if (pace === undefined) {
      return;
    }
    const rested = pace.take(this.#rested.get(group) ?? 0n, deliveries, now);
    this.#rested.set(group, rested);
    if (pace.left(rested, now) === 0) {
      this.#space.at(pace.againMs(rested), () => this.#limit(group));
    }
  }

  /** limit blocks or unblocks a group's lanes according to its limits. */
  #limit(group: string | undefined): void {
    if (group !== undefined) {
      this.#lanes.limit(group, this.#left(group) === 0, this.settings?.fifo ?? false);
    }
  }

  get #ready(): number {
    return this.#lanes.all().reduce((sum, { back, line }) => sum + back.length + line.length, 0);
  }

  tell(): MessageInitShape<typeof QueueSchema> {
    const { name, settings } = this;
    return {
      name,
      settings: settings ?? {},
      ready: BigInt(this.#ready),
      inFlight: BigInt(this.#given.size),
      delayed: BigInt(this.#delayed.size),
      dead: BigInt(this.#queueOf(this.#letters).size),
      stopped: BigInt(this.#lanes.all().filter(({ stopped }) => stopped).length),
      atLimit: this.#left() === 0,
    };
  }

  set(settings: QueueSettings): void {
    const before = this.settings;
    const delays = msOf(before?.delay) !== msOf(settings.delay);
    if (this.size > 0 && ((before?.fifo ?? false) !== settings.fifo || (settings.fifo && delays))) {
      throw new Refused("WRONG_STATE", "fifo, and the delay of such a queue, can be changed only while the queue is empty", {
        state: "has messages",
      });
    }
    checkLimits(settings);
    this.#settings.set("", settings);
    this.#settingsChanges++;
    this.#spend(undefined, 0);
    for (const group of new Set(this.#lanes.all().map((lane) => lane.group))) {
      this.#spend(group, 0);
      this.#limit(group);
    }
  }

  /** send adds a message. `gone` is called when the message leaves the queue. */
  send(message: NewMessage, gone?: () => void): MessageInitShape<typeof SendResultSchema> {
    const { now } = this.#space.clock;
    const until = checkMessage(message, this.settings, now);
    const { body, attributes, priority, group, dedupId, uniqueKey } = message;
    const first = this.#first.get(dedupId);
    if (first !== undefined && first.until > now) {
      return { id: first.id, duplicate: true };
    }
    const holder = this.#holders.get(uniqueKey);
    if (holder !== undefined) {
      return { id: holder, duplicate: true };
    }
    this.#checkRoom();
    const id = this.#space.nextToken();
    if (dedupId !== "") {
      this.#first.set(dedupId, { id, until: now + (msOf(this.settings?.dedupWindow) || dedupWindowDefaultMs) });
    }
    const unique = { uniqueKey, uniqueUntilBegun: message.uniqueUntil === UniqueUntil.BEGUN };
    this.#add({ id, body, attributes, priority, group, sentAt: now, deliveries: 0, keptUntil: 0, ...alive, ...unique, gone }, until);
    return { id };
  }

  /** keepOut reserves a message's unique key, unless it is already reserved. Dead letters do not reserve keys. */
  #keepOut({ id, uniqueKey, deadFrom }: Stored): void {
    if (uniqueKey !== "" && deadFrom === "" && !this.#holders.has(uniqueKey)) {
      this.#holders.set(uniqueKey, id);
    }
  }

  #letIn({ id, uniqueKey }: Stored): void {
    if (this.#holders.get(uniqueKey) === id) {
      this.#holders.delete(uniqueKey);
    }
  }

  /** leave cleans up after a message has left the queue. */
  #leave(message: Stored): void {
    this.#letIn(message);
    message.gone?.();
  }

  #checkRoom(): void {
    const max = Number(this.settings?.messagesMax ?? 0n);
    if (max > 0 && this.size >= max) {
      throw new Refused("QUOTA_EXCEEDED", `the limit messages_max of ${max} is reached`, { limit: "messages_max", value: String(max) });
    }
  }

  /** add makes a message available at the given time, when its retention period also starts. */
  #add(message: Stored, until: number): void {
    this.#keepOut(message);
    const keptMs = msOf(this.settings?.retention);
    const stored = { ...message, keptUntil: keptMs > 0 ? until + keptMs : Number.POSITIVE_INFINITY };
    if (keptMs > 0) {
      this.#space.at(stored.keptUntil, () => this.#expire());
    }
    if (until <= this.#space.clock.now) {
      this.#push(stored, stored.deliveries > 0);
    } else {
      this.#delay(stored, until);
    }
  }

  #delay(message: Stored, until: number): void {
    this.#delayed.set(message.id, { message, until });
    this.#space.at(until, () => {
      const delayed = this.#delayed.get(message.id);
      if (delayed !== undefined && delayed.until <= this.#space.clock.now) {
        this.#delayed.delete(message.id);
        if (delayed.message.keptUntil > this.#space.clock.now) {
          this.#push(delayed.message, delayed.message.deliveries > 0);
        } else {
          this.#leave(delayed.message);
        }
      }
    });
  }

  #push(message: Stored, back: boolean): void {
    const lane = this.#lanes.of(message);
    this.#setLane(back ? { ...lane, back: [...lane.back, message] } : { ...lane, line: [...lane.line, message] });
  }

  #setLane(lane: Lane, served = false): void {
    this.#lanes.set(lane, this.settings?.fifo ?? false, served);
    this.#limit(lane.group);
  }

  /** expire removes messages whose retention period has ended. */
  #expire(): void {
    const stays = ({ keptUntil }: Stored) => keptUntil > this.#space.clock.now;
    for (const lane of this.#lanes.all()) {
      for (const message of this.#sift(lane, stays)) {
        this.#leave(message);
      }
    }
  }

  /** sift filters a lane, and returns the removed messages. */
  #sift(lane: Lane, stays: (message: Stored) => boolean): Stored[] {
    const gone = [...lane.back, ...lane.line].filter((message) => !stays(message));
    if (gone.length > 0) {
      const first = gone[0] === headOf(lane) && { stopped: false, heldUntil: 0 }; // removing the head unblocks the lane
      this.#setLane({ ...lane, back: lane.back.filter(stays), line: lane.line.filter(stays), ...first });
    }
    return gone;
  }

  #dueAt(visibilityMs: number | undefined): number {
    return this.#space.clock.now + (visibilityMs ?? (msOf(this.settings?.visibility) || visibilityDefaultMs));
  }

  receive(limit: number, visibilityMs: number | undefined, lease: bigint): MessageInitShape<typeof MessageSchema>[] {
    const delivery = this.#space.nextToken().toString(36);
    const dueAt = this.#dueAt(visibilityMs);
    const messages: MessageInitShape<typeof MessageSchema>[] = [];
    for (let left = Math.min(limit, this.#left()); left > 0; left--) {
      const lane = this.#lanes.first();
      if (lane === undefined) {
        break;
      }
      this.#spend(undefined, 1);
      this.#spend(lane.group, 1);
      const message = this.#shift({ ...lane, inFlight: lane.inFlight + 1 });
      if (message.uniqueUntilBegun) {
        this.#letIn(message);
      }
      const receipt = `${delivery}-${messages.length.toString(36)}`;
      this.#given.set(receipt, { message, dueAt });
      if (lease !== 0n) {
        this.#leases.hang(lease, receipt, () => this.giveBack(receipt, { reason: "the consumer's lease ended" }));
      }
      this.#space.at(dueAt, () => this.#look(receipt));
      messages.push({ ...told(message), receipt });
    }
    return messages;
  }

  /** shift removes the first message of a non-empty lane, and moves the lane to the back. */
  #shift(lane: Lane): Stored {
    const message = headOf(lane);
    this.#setLane({ ...lane, ...(lane.back.length > 0 ? { back: lane.back.slice(1) } : { line: lane.line.slice(1) }) }, true);
    return message;
  }

  #look(receipt: string): void {
    const { dueAt = Number.POSITIVE_INFINITY } = this.#given.get(receipt) ?? {};
    if (dueAt <= this.#space.clock.now) {
      this.giveBack(receipt, { reason: "the visibility timeout expired" });
    }
  }

  ack(receipt: string): void {
    this.#leave(this.#takeBack(receipt));
  }

  /** extend restarts a message's visibility timeout with the given duration. */
  extend(receipt: string, visibilityMs: number | undefined): void {
    const { message } = this.#find(receipt);
    const dueAt = this.#dueAt(visibilityMs);
    this.#given.set(receipt, { message, dueAt });
    this.#space.at(dueAt, () => this.#look(receipt));
  }

  #find(receipt: string): Given {
    const given = this.#given.get(receipt);
    if (given === undefined) {
      throw new Refused("RECEIPT_STALE", "the receipt names no delivery that is under way: others may have the message");
    }
    return given;
  }

  /** takeBack revokes the delivery of an in-flight message. */
  #takeBack(receipt: string): Stored {
    const { message } = this.#find(receipt);
    this.#given.delete(receipt);
    this.#leases.unhang(receipt);
    const lane = this.#lanes.of(message);
    this.#setLane({ ...lane, inFlight: lane.inFlight - 1 });
    return message;
  }

  /** giveBack requeues a message, or dead-letters it if it has reached the delivery limit. */
  giveBack(receipt: string, { delayMs = 0, untried = false, reason = "", dies = false }: Comeback): void {
    const found = this.#takeBack(receipt);
    const taken = untried && reason === "" ? found : { ...found, reason };
    if (dies) {
      this.#bury({ ...taken, deliveries: taken.deliveries + 1 });
      return;
    }
    const { deliveriesMax = 0, fifo = false, stops = false } = this.settings ?? {};
    const now = this.#space.clock.now;
    if (taken.keptUntil <= now) {
      this.#leave(taken);
      return;
    }
    this.#keepOut(taken);
    const message = { ...taken, deliveries: taken.deliveries + (untried ? 0 : 1) };
    if (!untried && deliveriesMax > 0 && message.deliveries >= deliveriesMax) {
      if (stops) {
        this.#push(message, true);
        this.#setLane({ ...this.#lanes.of(message), stopped: true });
      } else {
        this.#bury(message);
      }
      return;
    }
    if (delayMs > 0 && !fifo) {
      this.#delay(message, now + delayMs);
      return;
    }
    this.#push(message, true);
    if (delayMs === 0) {
      return;
    }
    const heldUntil = now + delayMs; // the whole group waits
    this.#setLane({ ...this.#lanes.of(message), heldUntil });
    this.#space.at(heldUntil, () => {
      const lane = this.#lanes.of(message);
      if (lane.heldUntil === heldUntil) {
        this.#setLane({ ...lane, heldUntil: 0 });
      }
    });
  }

  #bury(message: Stored): void {
    this.#leave(message);
    const reason = message.reason || "it was nacked without a reason";
    const dead = { deadFrom: this.name, reason, deadDeliveries: message.deliveries };
    this.#queueOf(this.#letters).adopt({ ...message, ...dead, gone: undefined });
  }

  /** adopt adds a message that was moved from another queue. */
  adopt(message: Stored): void {
    const { fifo = false, delay } = this.settings ?? {};
    const priority = fifo ? 0 : message.priority;
    this.#add({ ...message, priority, deliveries: 0 }, this.#space.clock.now + (fifo ? msOf(delay) : 0));
  }

  /** redrive moves messages to their source queues or to a given queue, and returns the count. */
  redrive(name: string, limit: number): number {
    let [moved, left] = [0, 0];
    for (let lane = this.#lanes.first(); lane !== undefined && moved + left < limit; lane = this.#lanes.first()) {
      const to = name || headOf(lane).deadFrom;
      if (to === "" || to === this.name) {
        this.#push(this.#shift(lane), false); // sent here directly, so it has no source queue
        left++;
      } else {
        this.#queueOf(to).#checkRoom();
        this.#sendBack(this.#shift(lane), to);
        moved++;
      }
    }
    if (moved === 0 && left > 0) {
      throw invalid("to", "must be set: there are messages that come from no other queue");
    }
    return moved;
  }

  /** sendBack adds an already removed message to another queue, and clears its dead-letter state. */
  #sendBack(message: Stored, to: string): void {
    this.#letIn(message);
    this.#queueOf(to).adopt({ ...message, ...alive });
  }

  /** look finds a message by ID. */
  look(id: bigint): MessageInitShape<typeof GetMessageResponseSchema> {
    const delayed = this.#delayed.get(id);
    if (delayed !== undefined) {
      return { message: told(delayed.message), state: MessageState.DELAYED, dueAt: timestampFromMs(delayed.until) };
    }
    const ready = this.#waiting().find((message) => message.id === id);
    if (ready !== undefined) {
      return { message: told(ready), state: MessageState.READY };
    }
    const given = [...this.#given.values()].find(({ message }) => message.id === id);
    return given === undefined ? {} : { message: told(given.message), state: MessageState.IN_FLIGHT };
  }

  /** pick finds a message by ID. The message must not be in flight. */
  #pick(id: bigint): Stored {
    const message = this.#delayed.get(id)?.message ?? this.#waiting().find((one) => one.id === id);
    if (message !== undefined) {
      return message;
    }
    if (this.look(id).message !== undefined) {
      throw new Refused("MESSAGE_IN_FLIGHT", "somebody has received the message: use its receipt, or try again once it is back");
    }
    throw new Refused("MESSAGE_NOT_FOUND", "the queue has no message of this number");
  }

  #takeOut(message: Stored): void {
    if (!this.#delayed.delete(message.id)) {
      this.#sift(this.#lanes.of(message), (one) => one !== message);
    }
  }

  /** cancel removes one message. */
  cancel(id: bigint): void {
    const message = this.#pick(id);
    this.#takeOut(message);
    this.#leave(message);
  }

  /** reschedule changes when a message becomes available. */
  reschedule(id: bigint, until: number): void {
    const message = this.#pick(id);
    if (until <= this.#space.clock.now && !this.#delayed.has(id)) {
      const lane = this.#lanes.of(message);
      if (headOf(lane) === message && lane.heldUntil > 0) {
        this.#setLane({ ...lane, heldUntil: 0 });
      }
      return;
    }
    if (this.settings?.fifo) {
      throw invalid("delay", "is not for single messages of a queue that is first in, first out: they keep their order");
    }
    this.#takeOut(message);
    this.#add(message, until);
  }

  /** redriveOne is redrive for one message. */
  redriveOne(id: bigint, name: string): void {
    const message = this.#pick(id);
    const to = name || message.deadFrom;
    if (to === "" || to === this.name) {
      throw invalid("to", "must be set: the message comes from no other queue");
    }
    this.#queueOf(to).#checkRoom();
    this.#takeOut(message);
    this.#sendBack(message, to);
  }

  /** resume restarts a stopped group by skipping or retrying its first message. It reports whether the group was stopped. */
  resume(group: string, skip: boolean): boolean {
    const lane = this.#lanes.of({ priority: 0, group });
    if (!lane.stopped) {
      return false;
    }
    const message = this.#shift({ ...lane, stopped: false });
    if (skip) {
      this.#bury(message);
    } else {
      this.#push({ ...message, deliveries: 0 }, true);
    }
    return true;
  }

  peek(limit: number): MessageInitShape<typeof MessageSchema>[] {
    const lanes = this.#lanes.all().filter(({ place }) => place > 0);
    lanes.sort((a, b) => b.priority - a.priority || a.place - b.place);
    return lanes
      .flatMap(({ back, line }) => [...back, ...line])
      .slice(0, limit)
      .map(told);
  }

  peekDelayed(limit: number): MessageInitShape<typeof MessageSchema>[] {
    return [...this.#delayed.values()]
      .sort((a, b) => a.until - b.until || Number(a.message.id - b.message.id))
      .slice(0, limit)
      .map(({ message, until }) => ({ ...told(message), dueAt: timestampFromMs(until) }));
  }

  /** waiting returns the messages that are neither in flight nor delayed. */
  #waiting(): Stored[] {
    return this.#lanes.all().flatMap(({ back, line }) => [...back, ...line]);
  }

  /** purge removes all messages, and returns the count. */
  purge(): number {
    const waiting = this.#waiting();
    const others = [...this.#given.values(), ...this.#delayed.values()].map(({ message }) => message);
    for (const receipt of this.#given.keys()) {
      this.#leases.unhang(receipt);
    }
    const groups = new Set(this.#lanes.all().map((lane) => lane.group));
    for (const part of [this.#given, this.#delayed, this.#first, this.#holders, this.#lanes]) {
      part.clear();
    }
    groups.forEach((group) => {
      this.#limit(group);
    });
    const all = [...waiting, ...others];
    for (const { gone } of all) {
      gone?.(); // the callback may send another message
    }
    return all.length;
  }

  /** forget removes the settings. */
  forget(): void {
    this.#settings.delete("");
  }
}

/** headOf returns the next message of a non-empty lane. */
function headOf({ back, line }: Lane): Stored {
  return (back[0] ?? line[0]) as Stored;
}

/** told returns a message as its next receiver would see it. */
function told({
  id,
  body,
  attributes,
  priority,
  group,
  deliveries,
  sentAt,
  deadFrom,
  reason,
  deadDeliveries,
}: Stored): MessageInitShape<typeof MessageSchema> {
  return {
    id,
    body,
    attributes,
    priority,
    group,
    deliveries: deliveries + 1,
    sentAt: timestampFromMs(sentAt),
    deadFrom,
    reason,
    deadDeliveries,
  };
}
