import { create } from "@bufbuild/protobuf";
import { type Data, dataOf, encode } from "./bytes.js";
import type { CallOptions } from "./call.js";
import type { Connection } from "./connection.js";
import { ChangeKind, TriggerPauseReason, TriggerSchema, TriggerService, TriggerState } from "./gen/flotilla/v1/trigger_pb.js";
import { dateOf, kebab } from "./push-info.js";
import { msOf } from "./time.js";

/** The settings of a trigger. */
export interface TriggerSettings {
  /** The key prefix. An empty prefix selects all keys. */
  readonly prefix: Data;
  /** The queue that receives the messages. A FIFO queue delivers each key's changes in order. */
  readonly queue: string;
  /** The kinds of change to send. Default: all kinds. */
  readonly kinds?: readonly ("put" | "delete" | "expire")[];
  /** Adds values of up to 16 KiB to the messages. */
  readonly includeValues?: boolean;
}

/** The settings and conditions for `Triggers.set`. */
export interface TriggerOptions extends TriggerSettings {
  /** Fails with `VERSION_MISMATCH` unless the trigger has this version. 0 means no trigger. */
  readonly ifVersion?: bigint;
  /** Also pauses the trigger. */
  readonly paused?: boolean;
}

/** A trigger and its progress. */
export interface TriggerInfo {
  /** The trigger's name. */
  readonly name: string;
  /** Undefined in a list if the credential may not read the trigger. Only `name` is then meaningful. */
  readonly settings: Required<TriggerSettings> | undefined;
  /** Changes whenever a call changes the trigger. */
  readonly version: bigint;
  /** A paused trigger needs `resume`, and one that has overflowed needs `acceptGap`. The others continue once there is space. */
  readonly state: "active" | "paused" | "overflowed" | "queue-full" | "namespace-full" | "unspecified";
  /** Why the trigger is paused, if it is. */
  readonly pauseReason: "requested" | "credential-revoked" | "restored" | undefined;
  /** The credential that last set or resumed the trigger. */
  readonly setBy: string;
  /** If `setBy` is an API key that belonged to a person, that person. */
  readonly keyPerson: string;
  /** When a call last changed the trigger. */
  readonly updatedAt: Date | undefined;
  /** The time since the trigger last had nothing to send. */
  readonly lagMs: number;
  /** The number of revisions that the trigger still has to read. */
  readonly lagRevisions: bigint;
  /** The number of messages that the trigger has sent. */
  readonly sent: bigint;
  /** How many of those messages reported a gap. */
  readonly gaps: bigint;
  /** The number of unsent changes that are kept apart from the history. */
  readonly backlogChanges: bigint;
  /** The size of those changes. */
  readonly backlogBytes: bigint;
  /** The size to which the backlog can grow. Only `get` and `list` set it. */
  readonly backlogBytesMax: bigint;
}

/**
 * A namespace's triggers, which send a message for each change under a key prefix. Setting one requires the `watch` permission on
 * the prefix, and `queue-send` on the queue and on the trigger's name. `parseKeyChange` decodes the messages.
 */
export class Triggers {
  readonly #connection: Connection;
  readonly #namespace: string;

  /** @internal */
  constructor(connection: Connection, namespace: string) {
    this.#connection = connection;
    this.#namespace = namespace;
  }

  /**
   * Creates a trigger, which starts with the next change, or replaces its settings. Unsent changes are still sent. It resumes a paused
   * trigger only if a revoked credential was the reason.
   */
  async set(name: string, trigger: TriggerOptions, options: CallOptions = {}): Promise<TriggerInfo> {
    const { prefix, queue, kinds = [], includeValues = false, paused = false, ifVersion } = trigger;
    const numbers = { put: ChangeKind.PUT, delete: ChangeKind.DELETE, expire: ChangeKind.EXPIRE };
    const settings = { prefix: encode(prefix), queue, includeValues, kinds: kinds.map((kind) => numbers[kind] ?? ChangeKind.UNSPECIFIED) };
    const request = { ...this.#change(name), settings, paused, ...(ifVersion !== undefined && { ifVersion }) };
    return triggerInfo((await this.#connection.unary(TriggerService.method.setTrigger, request, options)).trigger);
  }

  /** Returns a trigger. Fails with `TRIGGER_NOT_FOUND` if there is none. */
  async get(name: string, options: CallOptions = {}): Promise<TriggerInfo> {
    const found = await this.#connection.unary(TriggerService.method.getTrigger, { namespace: this.#namespace, name }, options);
    return triggerInfo(found.trigger);
  }

  /** Lists the triggers, sorted by name. */
  async *list(
    options: CallOptions & {
      /** Lists only names with this prefix. Default: all triggers. */
      readonly prefix?: string;
    } = {},
  ): AsyncGenerator<TriggerInfo, void, undefined> {
    const request = { namespace: this.#namespace, prefix: options.prefix ?? "" };
    yield* (await this.#connection.unary(TriggerService.method.listTriggers, request, options)).triggers.map(triggerInfo);
  }

  /** Stops a trigger, which keeps its position. */
  async pause(name: string, options: CallOptions = {}): Promise<void> {
    await this.#connection.unary(TriggerService.method.pauseTrigger, this.#change(name), options);
  }

  /** Continues with the oldest unsent change. The trigger then depends on this client's credential. */
  async resume(name: string, options: CallOptions = {}): Promise<void> {
    await this.#connection.unary(TriggerService.method.resumeTrigger, this.#change(name), options);
  }

  /** Like `resume`, but also continues a trigger that has overflowed. It then reports the lost changes in a message of the kind "gap". */
  async acceptGap(name: string, options: CallOptions = {}): Promise<void> {
    await this.#connection.unary(TriggerService.method.resumeTrigger, { ...this.#change(name), acceptGap: true }, options);
  }

  /** Deletes a trigger, and returns whether it existed. Its messages stay in the queue. */
  async delete(name: string, options: CallOptions = {}): Promise<boolean> {
    return (await this.#connection.unary(TriggerService.method.deleteTrigger, this.#change(name), options)).deleted;
  }

  #change(name: string): { namespace: string; name: string; requestId: string } {
    return { namespace: this.#namespace, name, requestId: this.#connection.requestId() };
  }
}

function triggerInfo(trigger = create(TriggerSchema)): TriggerInfo {
  const { name, settings, version, setBy, keyPerson, lagRevisions, sent, gaps, backlogChanges, backlogBytes, backlogBytesMax } = trigger;
  return {
    name,
    version,
    setBy,
    keyPerson,
    lagRevisions,
    sent,
    gaps,
    backlogChanges,
    backlogBytes,
    backlogBytesMax,
    settings: settings && {
      prefix: dataOf(settings.prefix),
      queue: settings.queue,
      kinds: settings.kinds.map((kind) => kebab(ChangeKind[kind])),
      includeValues: settings.includeValues,
    },
    state: kebab(TriggerState[trigger.state]),
    pauseReason: trigger.pauseReason ? kebab(TriggerPauseReason[trigger.pauseReason]) : undefined,
    updatedAt: dateOf(trigger.updatedAt),
    lagMs: msOf(trigger.lag),
  };
}
