import { toBinary } from "@bufbuild/protobuf";
import { BinaryReader } from "@bufbuild/protobuf/wire";
import { type Duration, type Timestamp, timestampMs } from "@bufbuild/protobuf/wkt";
import { encode } from "../bytes.js";
import { type NewMessage, type QueueSettings, QueueSettingsSchema, UniqueUntil } from "../gen/flotilla/v1/queue_pb.js";
import { msOf } from "../time.js";
import { checkSize, invalid, missing } from "./refused.js";

const dayMs = 24 * 3600 * 1000;

export function checkCount(field: string, all: readonly unknown[]): void {
  if (all.length === 0) {
    throw invalid(field, "must have at least one");
  }
  checkSize("queue_batch_max", all.length, 1000);
}

/** Validates a visibility timeout and returns it in milliseconds, or undefined if it is not set. */
export function visibilityOf(field: string, duration: Duration | undefined): number | undefined {
  checkTime(field, duration, 0, dayMs / 2);
  return duration && msOf(duration);
}

function checkTime(field: string, duration: Duration | undefined, least: number, most: number): void {
  if (duration !== undefined && !(msOf(duration) >= least && msOf(duration) <= most)) {
    throw invalid(field, `must be ${least / 1000} s to ${most / 1000} s`);
  }
}

/** Validates a message, and returns when it becomes available. */
export function checkMessage(message: NewMessage, settings: QueueSettings | undefined, now: number): number {
  const { body, attributes, priority, group, dedupId, delay, at, afterLease, uniqueKey, uniqueUntil } = message;
  checkSize("message_body_bytes_max", body.length, 256 << 10);
  checkSize("message_attributes_max", Object.keys(attributes).length, 32);
  checkSize("message_group_bytes_max", encode(group).length, 128);
  checkSize("message_dedup_id_bytes_max", encode(dedupId).length, 128);
  checkSize("message_unique_key_bytes_max", encode(uniqueKey).length, 128);
  if ((uniqueKey === "") !== (uniqueUntil === UniqueUntil.UNSPECIFIED)) {
    throw uniqueKey === ""
      ? invalid("unique_key", "must be set with unique_until")
      : invalid("unique_until", "must be set with unique_key");
  }
  checkDelay(delay);
  if (priority > 9) {
    throw invalid("priority", "must be 0 to 9");
  }
  if (settings?.fifo && (priority > 0 || delay || at)) {
    throw invalid(priority > 0 ? "priority" : "delay", "is not for single messages of a queue that is first in, first out");
  }
  if (message.replace) {
    throw missing("messages with replace");
  }
  if (afterLease !== 0n) {
    throw missing("messages with afterLease");
  }
  return momentOf({ delay: delay ?? settings?.delay, at }, now);
}

export function checkDelay(delay: Duration | undefined): void {
  checkTime("delay", delay, 0, 365 * dayMs);
}

/** Returns when a message becomes available, given the request's delay or time. */
export function momentOf({ delay, at }: { delay?: Duration | undefined; at?: Timestamp | undefined }, now: number): number {
  if (at === undefined) {
    return now + msOf(delay);
  }
  if (timestampMs(at) > now + 365 * dayMs) {
    throw invalid("at", "must be within 365 d");
  }
  return Math.max(now, timestampMs(at));
}

/** The highest field number of `QueueSettings` that this server implements. */
const lastImplementedSetting = 13;

/** Rejects newer settings, which would otherwise be stored and silently ignored. Only fields that are set are encoded. */
function checkImplemented(settings: QueueSettings): void {
  const reader = new BinaryReader(toBinary(QueueSettingsSchema, settings));
  while (reader.pos < reader.len) {
    const [number, wireType] = reader.tag();
    if (number > lastImplementedSetting) {
      throw missing(`queue setting ${QueueSettingsSchema.fields.find((field) => field.number === number)?.name ?? number}`);
    }
    reader.skip(wireType, number);
  }
}

export function checkSettings(queue: string, settings: QueueSettings): void {
  checkImplemented(settings);
  checkTime("settings.visibility", settings.visibility, 0, dayMs / 2);
  checkTime("settings.retention", settings.retention, 60_000, 365 * dayMs);
  checkTime("settings.delay", settings.delay, 0, 365 * dayMs);
  checkTime("settings.dedup_window", settings.dedupWindow, 1000, dayMs);
  const { deliveriesMax, deadLetterQueue, stops, fifo } = settings;
  if (deliveriesMax > 1000) {
    throw invalid("settings.deliveries_max", "must be 1 to 1000, or 0 for no end");
  }
  if ((deliveriesMax > 0 && deadLetterQueue === "") || deadLetterQueue === queue) {
    throw invalid("settings.dead_letter_queue", "must be set with deliveries_max, and be another queue");
  }
  if (stops && (!fifo || deliveriesMax === 0)) {
    throw invalid("settings.stops", "takes fifo and deliveries_max");
  }
}

/** Validates the delivery limits. A real server checks them after the other settings. */
export function checkLimits({ fifo, inFlightMax, groupInFlightMax, deliveriesPerSecond, groupDeliveriesPerSecond }: QueueSettings): void {
  for (const [field, most] of [["in_flight_max", inFlightMax] as const, ["group_in_flight_max", groupInFlightMax] as const]) {
    if (most > 1_000_000) {
      throw invalid(`settings.${field}`, "must be 1 to 1000000, or 0 for any number");
    }
  }
  const rates = [
    ["deliveries_per_second", deliveriesPerSecond] as const,
    ["group_deliveries_per_second", groupDeliveriesPerSecond] as const,
  ];
  for (const [field, perSecond] of rates) {
    if (perSecond !== 0 && !(perSecond >= 1000 / dayMs && perSecond <= 100_000)) {
      throw invalid(`settings.${field}`, "must be from one a day (0.0000116) to 100000, or 0 for any number");
    }
  }
  if (groupInFlightMax > 0 && fifo) {
    throw invalid(
      "settings.group_in_flight_max",
      "is not for a queue that is first in, first out: each group has one message under way there",
    );
  }
  if (inFlightMax > 0 && groupInFlightMax > inFlightMax) {
    throw invalid("settings.group_in_flight_max", "must not be above in_flight_max, which holds for all groups together");
  }
  if (deliveriesPerSecond > 0 && groupDeliveriesPerSecond > deliveriesPerSecond) {
    throw invalid("settings.group_deliveries_per_second", "must not be above deliveries_per_second, which holds for all groups together");
  }
}
