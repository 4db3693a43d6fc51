import assert from "node:assert/strict";
import { type EntryWithTtl, type Namespace, type RateLimiter, type RateLimitResult, TypedKV } from "@flotilla/client";
import { z } from "zod";

const relations = { less: "<", greater: ">", equal: "=", notequal: "!=" } as const;

/** Runs the scenario lines for TTLs, typed values and rate limits. */
export class ExpiryScenario {
  readonly #ns: Namespace;
  readonly #counts: TypedKV<{ count: number }>;
  readonly #limiters = new Map<string, RateLimiter>();

  constructor(ns: Namespace) {
    this.#ns = ns;
    this.#counts = new TypedKV(ns.kv, z.object({ count: z.number() }));
  }

  /** Returns the result of a line, or undefined for an unknown verb. */
  async call(words: string[], options: Record<string, string>): Promise<string | string[] | undefined> {
    const [verb, key = "", value = "", third] = words;
    const { kv } = this.#ns;
    const ttl = options["ttl"] ? { ttlMs: Number(options["ttl"]) * 1000 } : {};
    switch (verb) {
      case "getttl":
        return describeEntry(await kv.getWithTtl(key));
      case "extend":
        return describeEntry(await kv.extendTtl(key, ttl));
      case "setttl":
        return `revision ${(await kv.setTtl(key, ttl.ttlMs ?? 0)).revision}`;
      case "removettl":
        return `revision ${(await kv.removeTtl(key)).revision}`;
      case "number": {
        const is = relations[value as keyof typeof relations];
        return String((await this.#ns.transaction({ if: [{ key, is, number: BigInt(third ?? 0) }] })).succeeded);
      }
      case "putjson":
        return `revision ${(await this.#counts.put(key, { count: Number(value) }, ttl)).revision}`;
      case "getjson":
        return String((await this.#counts.get(key))?.value.count ?? "nothing");
      case "updatejson": {
        let calls = 0;
        const add = async ({ count } = { count: 0 }) => {
          if (third !== undefined && calls++ === 0) {
            await this.#counts.put(key, { count: Number(third) });
          }
          return { count: count + Number(value) };
        };
        return String((await this.#counts.update(key, add, ttl)).value.count);
      }
      default:
        return this.#limit(words, options["as"] ?? "");
    }
  }

  async #limit([verb, ...args]: string[], as: string): Promise<string | string[] | undefined> {
    const limiter = (name = args[0] ?? "") => this.#limiters.get(name) ?? assert.fail(`unknown limiter ${name}`);
    const [bucket, cost] = [args[1] ?? "", args[2] ? Number(args[2]) : undefined];
    switch (verb) {
      case "limiter": {
        const [rate = 0, seconds = 0, burst] = args.map(Number);
        this.#limiters.set(as, this.#ns.rateLimiter({ rate, periodMs: seconds * 1000, ...(burst && { burst }) }));
        return "done";
      }
      case "take":
        return describeLimit(await limiter().check(bucket, cost));
      case "tokens":
        return describeLimit(await limiter().get(bucket, cost));
      case "refund":
        return describeLimit(await limiter().refund(bucket, cost));
      case "refill":
        await limiter().reset(bucket);
        return "done";
      case "guarded": {
        const conditions = [1, 3].map((i) => limiter(args[i]).condition(args[i + 1] ?? ""));
        const { succeeded, rateLimits } = await this.#ns.transaction({ if: conditions, do: [{ send: args[0] ?? "", body: "job" }] });
        return [succeeded ? "done" : "not done", ...rateLimits.map(describeLimit)];
      }
      default:
        return undefined;
    }
  }
}

function hours(ms: number): string {
  return `${Math.round(ms / 3_600_000)}h`;
}

function describeEntry(entry: EntryWithTtl | undefined): string {
  return entry ? `${entry.text()}, ${entry.remainingMs === undefined ? "no TTL" : `${hours(entry.remainingMs)} left`}` : "nothing";
}

function describeLimit({ allowed, remaining, resetAfterMs, retryAfterMs }: RateLimitResult): string {
  const state = `${remaining} left, full in ${hours(resetAfterMs)}`;
  return allowed ? `allowed, ${state}` : `denied, ${state}, retry in ${hours(retryAfterMs)}`;
}
