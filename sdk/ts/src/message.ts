import type { MessageInitShape } from "@bufbuild/protobuf";
import { timestampDate, timestampFromDate } from "@bufbuild/protobuf/wkt";
import { type Data, decode, encode, parse } from "./bytes.js";
import type { CallOptions } from "./connection.js";
import type { Message as MessageMessage, NewMessageSchema } from "./gen/flotilla/v1/queue_pb.js";
import type { Queue } from "./queue.js";
import { durationOf } from "./time.js";

/** What is said of a message when it is sent. */
export type MessageOptions = {
  /** Facts about the message, up to 32. */
  readonly attributes?: Readonly<Record<string, string>>;
  /** 0 to 9: a message comes before all that wait with a lower one. */
  readonly priority?: number;
  /** What the message belongs to, such as a customer: groups are served in turns. */
  readonly group?: string;
  /** Makes messages with the same one a single message, for the time that the queue says. */
  readonly dedupId?: string;
  /**
   * Keeps the message until this lease ends, whose id it is: what a worker leaves behind for others. The receipt
   * that comes back takes the message back until then.
   */
  readonly afterLease?: bigint;
} & (
  | {
      /** Keeps the message from being received for so long. */
      readonly delayMs?: number;
      readonly at?: never;
    }
  | {
      /** Keeps it until a moment. */
      readonly at: Date;
      readonly delayMs?: never;
    }
);

/** A message that is sent together with others. */
export type NewMessage = MessageOptions & {
  /** What it says. */
  readonly body: Data;
};

/** newMessage is a message as requests have it. */
export function newMessage(body: Data, options: MessageOptions): MessageInitShape<typeof NewMessageSchema> {
  const { attributes, priority = 0, group = "", dedupId = "", afterLease = 0n, delayMs, at } = options;
  return {
    body: encode(body),
    attributes: { ...attributes },
    priority,
    group,
    dedupId,
    afterLease,
    ...(delayMs !== undefined && { delay: durationOf(delayMs) }),
    ...(at !== undefined && { at: timestampFromDate(at) }),
  };
}

/** A message as it is in its queue. */
export class StoredMessage {
  /** Its number, greater than those of all messages before it in the namespace. */
  readonly id: bigint;
  /** What it says. */
  readonly body: Uint8Array;
  /** Facts about it. */
  readonly attributes: Readonly<Record<string, string>>;
  /** 0 to 9: it comes before all that wait with a lower one. */
  readonly priority: number;
  /** What it belongs to; empty for nothing. */
  readonly group: string;
  /** How often it was delivered, this time included. */
  readonly deliveries: number;
  /** When it was sent. */
  readonly sentAt: Date | undefined;
  /** The queue that it comes from, if it is a dead letter. */
  readonly deadFrom: string | undefined;
  /** Why it came back last, and of a dead letter why it is one; empty if nobody has said. */
  readonly reason: string;
  /** Of a dead letter: how often it was delivered in the queue that it comes from. */
  readonly deadDeliveries: number;

  /** @internal */
  constructor(message: MessageMessage) {
    this.id = message.id;
    this.body = message.body;
    this.attributes = message.attributes;
    this.priority = message.priority;
    this.group = message.group;
    this.deliveries = message.deliveries;
    this.sentAt = message.sentAt && timestampDate(message.sentAt);
    this.deadFrom = message.deadFrom || undefined;
    this.reason = message.reason;
    this.deadDeliveries = message.deadDeliveries;
  }

  /** What it says, as text. */
  text(): string {
    return decode(this.body);
  }

  /** What it says, which is JSON. */
  json(): unknown {
    return parse(this.body);
  }
}

export interface NackOptions extends CallOptions {
  /** How long others have to wait for the message. Default: not at all. */
  readonly delayMs?: number;
  /** It does not count as a delivery, as nobody has tried. */
  readonly untried?: boolean;
  /** Why, for people: see `Message.reason`. What is behind the first KiB is left out. */
  readonly reason?: string;
  /**
   * Has the message never come again: it goes to the dead letters at once, which are in the queue's `deadLetterQueue`, or else in the
   * queue that is named as this one, with `/dead` behind.
   */
  readonly deadLetter?: boolean;
}

/** One delivery of a message, which is to be settled. */
export interface Delivery {
  /** Names this delivery, to settle it elsewhere: see `Queue.received`. */
  readonly receipt: string;
  /** The name of its queue. */
  readonly queue: string;
  /** The name of its queue's namespace. */
  readonly namespace: string;
  /** Says that the message was dealt with: it does not come again. */
  ack(options?: CallOptions): Promise<void>;
  /** Gives the message back: it comes again, after a delay if there is one. */
  nack(options?: NackOptions): Promise<void>;
  /** Keeps the message from others for so long from now on. Default: what the queue says. */
  extend(visibilityMs?: number, options?: CallOptions): Promise<void>;
}

/** The receipt of the messages that `Jobs.do` makes. No queue has them, so transactions do not send their acknowledgements. */
export const testReceipt = "(test)";

/** deliveryOf is the delivery that a receipt names. */
export function deliveryOf(queue: Queue, receipt: string): Delivery {
  return {
    receipt,
    queue: queue.name,
    namespace: queue.namespace,
    ack: (options = {}) => queue.ack(receipt, options),
    nack: (options = {}) => queue.nack(receipt, options),
    extend: async (visibilityMs, options = {}) => {
      const [error] = await queue.extendAll([receipt], visibilityMs, options);
      if (error) {
        throw error;
      }
    },
  };
}

/** A message that was received. Others do not have it until its time is over. */
export class Message extends StoredMessage implements Delivery {
  /** Names this delivery, to settle it elsewhere: see `Queue.received`. */
  readonly receipt: string;
  /** The name of its queue. */
  readonly queue: string;
  /** The name of its queue's namespace. */
  readonly namespace: string;
  /** @internal whether it was acknowledged or given back here, by whatever way */
  settled = false;
  readonly #delivery: Delivery;

  /** @internal */
  constructor(queue: Queue, message: MessageMessage) {
    super(message);
    this.receipt = message.receipt;
    this.queue = queue.name;
    this.namespace = queue.namespace;
    this.#delivery = deliveryOf(queue, message.receipt);
  }

  /** Says that the message was dealt with: it does not come again. */
  async ack(options: CallOptions = {}): Promise<void> {
    await this.#delivery.ack(options);
    this.settled = true;
  }

  /** Gives the message back: it comes again, after a delay if there is one. */
  async nack(options: NackOptions = {}): Promise<void> {
    await this.#delivery.nack(options);
    this.settled = true;
  }

  /** Keeps the message from others for so long from now on. Default: what the queue says. */
  extend(visibilityMs?: number, options: CallOptions = {}): Promise<void> {
    return this.#delivery.extend(visibilityMs, options);
  }
}
