// Chooses the instance of a service for each call. sdk/go/internal/balance has the same rules.

import type { Instance } from "./instance.js";

/** Reduces the share of an instance that may be gone, so that a few calls find out. */
const doubtfulDivisor = 100;
/** How many times the average load an instance may get, if each zone makes the same number of calls. */
const zoneLoadMax = 2;
/** The time for which an instance is ejected doubles with each consecutive ejection. */
const ejectionFirstMs = 5_000;
const ejectionMaxMs = 300_000;

/**
 * Picks a random instance by weight, or returns `undefined` if none is available. It skips critical instances, and rarely
 * picks doubtful ones. It stays in the caller's zone, unless that zone has less than half of the average zone's weight.
 */
export function pick(
  instances: readonly Instance[],
  options: {
    /** The caller's zone. */
    readonly zone?: string | undefined;
  } = {},
): Instance | undefined {
  return chooser(instances, options.zone, ({ doubtful }) => doubtful)();
}

/** Chooses a zone, and returns a function that picks a random instance there. */
function chooser(
  instances: readonly Instance[],
  zone: string | undefined,
  isDoubtful: (instance: Instance) => boolean,
): () => Instance | undefined {
  const shareOf = (instance: Instance): number => weightOf(instance) / (isDoubtful(instance) ? doubtfulDivisor : 1);
  const sum = (list: readonly Instance[]): number => list.reduce((total, instance) => total + shareOf(instance), 0);
  const isLocal = (instance: Instance): boolean => instance.zone !== "" && instance.zone === zone;
  const usable = instances.filter(isUsable);
  const local = usable.filter(isLocal);
  const zones = new Set(usable.map((instance) => instance.zone)).size;
  const staysLocal = Math.random() * sum(usable) < zoneLoadMax * zones * sum(local);
  const from = staysLocal ? local : usable.filter((instance) => !isLocal(instance));
  const total = sum(from);
  return () => {
    let left = Math.random() * total;
    const found = from.find((instance) => {
      left -= shareOf(instance);
      return left < 0;
    });
    return found ?? from.at(-1); // rounding can leave a remainder
  };
}

function isUsable({ health }: Instance): boolean {
  return health !== "critical";
}

function weightOf({ weight }: Instance): number {
  return weight || 100;
}

/** How a call to an instance ended. A call has failed if it timed out or lost its connection. */
export type Outcome = "responded" | "canceled" | "failed" | "unreachable";

/** What a pool has learned about an address. */
interface History {
  open: number;
  ejections: number;
  ejectedUntilMs: number;
  /** Whether the instance has responded since it became doubtful. */
  confirmed: boolean;
}

/** A call that a pool has started. */
export interface PoolCall {
  readonly instance: Instance;
  done(outcome: Outcome): void;
}

/** Balances the calls to one service. It prefers instances with fewer open calls, and ejects those that fail. */
export class Pool {
  #instances: readonly Instance[] = [];
  #histories = new Map<Instance, History>();

  /** Starts a call on one of the instances that is not in `tried`. It uses an ejected instance only if all are ejected. */
  start(instances: readonly Instance[], zone: string | undefined, tried: readonly Instance[]): PoolCall | undefined {
    this.#update(instances);
    const histories = this.#histories;
    const historyOf = (instance: Instance): History => histories.get(instance) ?? newHistory();
    const untried = instances.filter((instance) => isUsable(instance) && !tried.includes(instance));
    const now = performance.now();
    const working = untried.filter((instance) => historyOf(instance).ejectedUntilMs <= now);
    const next = chooser(working.length > 0 ? working : untried, zone, (one) => one.doubtful && !historyOf(one).confirmed);
    const [first, second] = [next(), next()];
    if (first === undefined || second === undefined) {
      return undefined;
    }
    const load = (one: Instance): number => historyOf(one).open / weightOf(one);
    const instance = load(second) < load(first) ? second : first;
    const history = historyOf(instance);
    history.open++;
    return { instance, done: (outcome) => this.#done(instance, history, outcome) };
  }

  #update(instances: readonly Instance[]): void {
    if (instances === this.#instances) {
      return;
    }
    const addressOf = ({ address, port }: Instance): string => `${port} ${address}`;
    const known = new Map(Array.from(this.#histories, ([instance, history]) => [addressOf(instance), history]));
    this.#instances = instances;
    this.#histories = new Map(
      instances.filter(isUsable).map((instance) => {
        const history = known.get(addressOf(instance)) ?? newHistory();
        history.confirmed &&= instance.doubtful;
        return [instance, history];
      }),
    );
  }

  #done(instance: Instance, history: History, outcome: Outcome): void {
    const now = performance.now();
    history.open--;
    if (outcome === "responded") {
      Object.assign(history, { ejections: 0, ejectedUntilMs: 0, confirmed: instance.doubtful });
      return;
    }
    // If more than half of the instances time out, the requests or the load are the likely cause. An ejection would only overload the rest.
    const ejected = [...this.#histories.values()].filter(({ ejectedUntilMs }) => ejectedUntilMs > now).length;
    const ejects = outcome === "unreachable" || (outcome === "failed" && 2 * (ejected + 1) <= this.#histories.size);
    if (ejects && history.ejectedUntilMs <= now) {
      history.ejectedUntilMs = now + Math.min(ejectionFirstMs * 2 ** history.ejections++, ejectionMaxMs);
      history.confirmed = false;
    }
  }
}

function newHistory(): History {
  return { open: 0, ejections: 0, ejectedUntilMs: 0, confirmed: false };
}
