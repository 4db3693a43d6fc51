import type { GroupLimits, Namespace, QueueGroup, QueuePause, SendResult } from "@flotilla/client";
import { all } from "./refused.js";

/** Runs the commands of sdk/scenarios/jobs/control.txt that manage the queue. It returns undefined for any other command. */
export async function control(ns: Namespace, sent: Map<string, SendResult>, verb: string, name: string, value: string): Promise<unknown> {
  const [queue, dead] = [ns.queue("jobs"), ns.queue("jobs/dead")];
  const job = () => queue.job(sent.get(name)?.id ?? 0n);
  switch (verb) {
    case "group":
      sent.set(name, await queue.send(name, { group: value, attributes: { kind: "test" } }));
      return "sent";
    case "try":
      return (await queue.receive())[0]?.text() ?? "nothing";
    case "pause": {
      const pause = await queue.pause({ reason: name, ...(value && { group: value }) });
      return `${pause.alreadyPaused ? "already " : ""}${describePause(pause)}`;
    }
    case "unpause":
      return (await queue.unpause(name ? { group: name } : {})) ? "was paused" : "was not paused";
    case "pauses": {
      const { pause, pausedGroups } = await queue.get();
      return `${pause?.reason ?? "none"}, ${pausedGroups} groups`;
    }
    case "groups": {
      const { groups, more } = await queue.groups({ max: Number(name) });
      return [...groups.map(describeGroup), ...(more ? ["more"] : [])];
    }
    case "show":
      return describeGroup(await queue.group(name));
    case "overridden":
      return (await all(queue.overriddenGroups())).map(describeGroup);
    case "concurrency":
      return describeLimits(await queue.setGroupLimits(name, { inFlightMax: Number(value) }));
    case "rate":
      return describeLimits(await queue.setGroupLimits(name, { deliveriesPerSecond: Number(value) }));
    case "limit":
      if (name) {
        await queue.update((settings) => ({ ...settings, attemptTimeoutMs: Number(name) * 1000 }));
      }
      return `${((await queue.get()).settings.attemptTimeoutMs ?? 0) / 1000} s`;
    case "summary": {
      const summary = (await job())?.summary;
      return `${summary?.kind}, ${summary?.group}, ${new TextDecoder().decode(summary?.arguments)}, ${summary?.argumentsSize} bytes`;
    }
    case "ends": {
      const error = (await job())?.failures[0]?.error;
      return `${error?.slice(0, 7)}...${error?.slice(-6)}`;
    }
    case "redrive":
      return `${await dead.redrive({ source: name })} moved`;
    default:
      return undefined;
  }
}

function describeGroup({ name, ready, inFlight, oldestAt, pause, limits }: QueueGroup): string {
  const limited = Object.keys(limits).length > 0 && `limited to ${describeLimits(limits)}`;
  const parts = [`${name}: ${ready} ready, ${inFlight} in flight`, oldestAt && "waiting", pause && describePause(pause), limited];
  return parts.filter(Boolean).join(", ");
}

function describePause({ id, by, at, reason }: QueuePause): string {
  return `${id && by && at ? "" : "incompletely "}paused: ${reason}`;
}

function describeLimits({ inFlightMax = 0, deliveriesPerSecond = 0 }: GroupLimits): string {
  return `${inFlightMax} in flight, ${deliveriesPerSecond}/s`;
}
