// The period for which usage is shown. It is stored in the URL.
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import type { GetUsageResponse } from "#sdk/gen/flotilla/v1/tenant_pb.js";
import { type Polled, usePoll } from "../../poll.js";
import { param } from "../../route.js";

export const hourMs = 3_600_000;

export const periods = { "24 hours": 24, "7 days": 7 * 24, "30 days": 30 * 24 } as const;
export type Period = keyof typeof periods;

export function shownPeriod(): Period {
  return (Object.keys(periods) as Period[]).find((period) => String(periods[period]) === param("hours")) ?? "24 hours";
}

export interface Used {
  readonly usage: GetUsageResponse | undefined;
  /** The start of each hour, in Unix milliseconds. The last hour is incomplete. */
  readonly hours: readonly number[];
  /** When the usage was requested. */
  readonly at: number;
}

/** Each request queries the shards of all the tenant's namespaces. Other nodes flush their counters every ten seconds. */
const everyMs = 15_000;

type Ask = (request: { startTime: ReturnType<typeof timestampFromMs> }, signal: AbortSignal) => Promise<GetUsageResponse | undefined>;

/** useUsage polls the usage for the selected period. It polls less often for tenants with more namespaces. */
export function useUsage(ask: Ask, namespaces = 0): Polled<Used> {
  const length = periods[shownPeriod()];
  return usePoll<Used>(
    async (signal) => {
      const at = Date.now();
      const first = (Math.floor(at / hourMs) - length + 1) * hourMs;
      const usage = await ask({ startTime: timestampFromMs(first) }, signal);
      return { usage, at, hours: Array.from({ length }, (_, i) => first + i * hourMs) };
    },
    [length],
    { everyMs: everyMs + 10 * namespaces, keep: true },
  );
}
