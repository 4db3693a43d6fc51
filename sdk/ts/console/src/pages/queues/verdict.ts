// Why a queue is as it is. It says only what the figures show: the server does not know who is connected, or why a worker is slow.
import { about, counted, span } from "../../format.js";
import type { Recent } from "./history.js";

/** Figures are the part of the API's Queue that a verdict goes by. */
export interface Figures {
  readonly ready: bigint;
  readonly inFlight: bigint;
  readonly delayed: bigint;
  readonly stopped: bigint;
  readonly atLimit: boolean;
  readonly oldestAt?: object | undefined;
  readonly settings?: { readonly messagesMax: bigint; readonly fifo: boolean } | undefined;
}

export interface Verdict {
  readonly tone?: "good" | "warn" | "bad" | "busy";
  /** A word or two, for a badge. */
  readonly label: string;
  readonly sentence: string;
}

/** verdictOf is undefined while too little has been seen. */
export function verdictOf(queue: Figures, recent: Recent): Verdict | undefined {
  return faultOf(queue, recent) ?? movementOf(queue, recent);
}

function faultOf(queue: Figures, { flow, trend, standing }: Recent): Verdict | undefined {
  const { ready, inFlight, delayed, stopped, settings } = queue;
  if (stopped > 0n) {
    const sentence = `${counted(stopped, "group has", "groups have")} stopped at a message that had all its deliveries. Nothing behind that message is delivered until the group is resumed.`;
    return { tone: "bad", label: "stopped", sentence };
  }
  if (settings?.messagesMax && ready + inFlight + delayed >= settings.messagesMax) {
    return {
      tone: "bad",
      label: "full",
      sentence: `It has reached its limit of ${counted(settings.messagesMax, "message")}, and refuses new ones.`,
    };
  }
  if (flow !== undefined && flow.returned > flow.acked && flow.returned * flow.ms >= 2500) {
    const sentence = `Most deliveries fail: ${about(flow.returned)} a second are given back or run out of time, and ${about(flow.acked)} are acknowledged.`;
    return { tone: "bad", label: "failing", sentence };
  }
  if (ready === 0n) {
    return undefined;
  }
  const tone = trend === "grows" ? "warn" : "busy";
  if (queue.atLimit) {
    const sentence = "Its own limit on messages in flight, or on deliveries a second, holds messages back. More workers would not help.";
    return { tone, label: "at its limit", sentence };
  }
  if (queue.oldestAt === undefined) {
    const sentence = settings?.fifo
      ? "Each group waits for its first message to be acknowledged or tried again. More workers would not help."
      : "All groups that have messages are at their limits. More workers would not help.";
    return { tone, label: "groups wait", sentence };
  }
  if (flow === undefined || !standing || flow.delivered > 0 || flow.acked > 0) {
    return undefined;
  }
  return inFlight > 0n
    ? {
        tone: "warn",
        label: "stalled",
        sentence: `Workers have ${counted(inFlight, "message")}, but none was acknowledged or received in the last ${span(flow.ms)}.`,
      }
    : { tone: "warn", label: "nobody receives", sentence: `Messages wait, and nobody has received one in the last ${span(flow.ms)}.` };
}

function movementOf({ ready, inFlight, delayed }: Figures, { flow, trend }: Recent): Verdict | undefined {
  if (flow !== undefined) {
    const rates = `${about(flow.sent)} messages a second come in, and ${about(flow.left)} go out`;
    if (trend === "grows") {
      return flow.sent > flow.left
        ? { tone: "warn", label: "falling behind", sentence: `Workers do not keep up: ${rates}.` }
        : {
            tone: "warn",
            label: "coming due",
            sentence: "Delayed messages, or those that come back, arrive faster than they are received.",
          };
    }
    if (trend === "shrinks" && flow.left > flow.sent) {
      const ms = (Number(ready) / (flow.left - flow.sent)) * 1000;
      return { tone: "good", label: "catching up", sentence: `At this pace nothing waits in ${span(ms)}: ${rates}.` };
    }
    if (trend !== undefined && flow.acked > 0) {
      return { tone: "good", label: "flowing", sentence: `It does not grow: ${rates}.` };
    }
  }
  if (ready > 0n) {
    return (
      trend &&
      (flow?.delivered
        ? { tone: "busy", label: "working", sentence: "Workers receive messages, and have not acknowledged one lately." }
        : { tone: "busy", label: "waiting", sentence: "Messages have just arrived." })
    );
  }
  if (inFlight > 0n) {
    return { tone: "busy", label: "working", sentence: `Nothing waits, and workers have ${counted(inFlight, "message")}.` };
  }
  return delayed > 0n
    ? { label: "nothing due", sentence: `${counted(delayed, "message is", "messages are")} delayed, and none is due yet.` }
    : { label: "empty", sentence: "No message waits, is in flight or is delayed." };
}
