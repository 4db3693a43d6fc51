// Diagnoses a queue from its statistics alone. The server does not know who is connected, or why a worker is slow.
import { about, counted, span } from "../../format.js";
import type { Recent } from "./history.js";

/** Figures are the fields of the API's Queue that a verdict is based on. */
export interface Figures {
  readonly ready: bigint;
  readonly inFlight: bigint;
  readonly delayed: bigint;
  readonly stopped: bigint;
  readonly atLimit: boolean;
  readonly pausedGroups?: bigint;
  readonly hasPushTarget?: boolean;
  readonly oldestAt?: object | undefined;
  readonly settings?: { readonly messagesMax: bigint; readonly fifo: boolean } | undefined;
}

export interface Verdict {
  readonly tone?: "good" | "warn" | "bad" | "busy";
  /** A word or two, for a badge. */
  readonly label: string;
  readonly sentence: string;
}

/** verdictOf returns undefined until there are enough samples. */
export function verdictOf(queue: Figures, recent: Recent): Verdict | undefined {
  return faultOf(queue, recent) ?? movementOf(queue, recent);
}

function faultOf(queue: Figures, { flow, trend, standing }: Recent): Verdict | undefined {
  const { ready, inFlight, delayed, stopped, settings } = queue;
  if (stopped > 0n) {
    const sentence = `${counted(stopped, "group has", "groups have")} stopped at a message that ran out of delivery attempts. Later messages are blocked until you resume the group.`;
    return { tone: "bad", label: "stopped", sentence };
  }
  if (settings?.messagesMax && ready + inFlight + delayed >= settings.messagesMax) {
    return {
      tone: "bad",
      label: "full",
      sentence: `The queue has reached its limit of ${counted(settings.messagesMax, "message")} and rejects new messages.`,
    };
  }
  if (flow !== undefined && flow.returned > flow.acked && flow.returned * flow.ms >= 2500) {
    const sentence = `Most deliveries fail: ${about(flow.returned)} per second are nacked or time out, and ${about(flow.acked)} are acknowledged.`;
    return { tone: "bad", label: "failing", sentence };
  }
  if (ready === 0n) {
    return undefined;
  }
  const tone = trend === "grows" ? "warn" : "busy";
  if (queue.atLimit) {
    const sentence = "The queue's concurrency or rate limit is delaying deliveries. More workers would not help.";
    return { tone, label: "at its limit", sentence };
  }
  if (queue.oldestAt === undefined) {
    const sentence = queue.pausedGroups
      ? "All groups that have messages are paused or blocked. More workers would not help."
      : settings?.fifo
        ? "Each group is waiting for its first message to be acknowledged or retried. More workers would not help."
        : "All groups that have messages are at their limits. More workers would not help.";
    return { tone, label: "groups blocked", sentence };
  }
  if (flow === undefined || !standing || flow.delivered > 0 || flow.acked > 0) {
    return undefined;
  }
  if (queue.hasPushTarget && inFlight === 0n) {
    const sentence = `Messages are waiting, but none was sent to the push target in the last ${span(flow.ms)}.`;
    return { tone: "warn", label: "not pushing", sentence };
  }
  return inFlight > 0n
    ? {
        tone: "warn",
        label: "stalled",
        sentence: `Workers have ${counted(inFlight, "message")}, but none was acknowledged or received in the last ${span(flow.ms)}.`,
      }
    : { tone: "warn", label: "no consumers", sentence: `Messages are waiting, but none was received in the last ${span(flow.ms)}.` };
}

function movementOf({ ready, inFlight, delayed }: Figures, { flow, trend }: Recent): Verdict | undefined {
  if (flow !== undefined) {
    const rates = `${about(flow.sent)} messages per second in, ${about(flow.left)} out`;
    if (trend === "grows") {
      return flow.sent > flow.left
        ? { tone: "warn", label: "falling behind", sentence: `Workers cannot keep up: ${rates}.` }
        : {
            tone: "warn",
            label: "coming due",
            sentence: "Delayed or retried messages are becoming due faster than workers receive them.",
          };
    }
    if (trend === "shrinks" && flow.left > flow.sent) {
      const ms = (Number(ready) / (flow.left - flow.sent)) * 1000;
      return { tone: "good", label: "catching up", sentence: `At this rate, the backlog clears in ${span(ms)}: ${rates}.` };
    }
    if (trend !== undefined && flow.acked > 0) {
      return { tone: "good", label: "flowing", sentence: `The backlog is not growing: ${rates}.` };
    }
  }
  if (ready > 0n) {
    return (
      trend &&
      (flow?.delivered
        ? { tone: "busy", label: "working", sentence: "Workers are receiving messages, but have not acknowledged any recently." }
        : { tone: "busy", label: "waiting", sentence: "Messages have just arrived." })
    );
  }
  if (inFlight > 0n) {
    return { tone: "busy", label: "working", sentence: `No backlog. Workers are processing ${counted(inFlight, "message")}.` };
  }
  return delayed > 0n
    ? { label: "nothing due", sentence: `${counted(delayed, "message is", "messages are")} delayed, and none is due yet.` }
    : { label: "empty", sentence: "The queue has no messages." };
}
