import "./usage.css";
import type { ComponentChildren } from "preact";
import type { Limits } from "#sdk/gen/flotilla/v1/tenant_pb.js";
import { count, size, span } from "../../format.js";
import { Card } from "../../ui/page.js";
import { Badge } from "../../ui/values.js";

export type Limit = Exclude<keyof Limits, `$${string}`>;

const groups = ["Cluster-wide rates", "Storage", "Per request", "Per node"] as const;

/** Every limit in the API needs a label here, or compilation fails. */
export const limitWords: Record<Limit, readonly [group: (typeof groups)[number], words: string, format?: (n: bigint) => string]> = {
  requestsPerSecond: [groups[0], "Requests per second"],
  requestsBurst: [groups[0], "Request burst"],
  bytesPerSecond: [groups[0], "Bytes per second", size],
  bytesBurst: [groups[0], "Byte burst", size],
  namespacesMax: [groups[1], "Namespaces"],
  storedBytesMax: [groups[1], "Bytes per namespace", size],
  keysMax: [groups[1], "Keys per namespace"],
  leasesMax: [groups[1], "Leases per namespace"],
  messagesMax: [groups[1], "Messages per queue"],
  triggersMax: [groups[1], "Triggers per namespace"],
  historySeconds: [groups[1], "History", (n) => span(Number(n) * 1000)],
  totalStoredBytesMax: [groups[1], "Storage in total", size],
  totalHistoryBytesMax: [groups[1], "History in total", size],
  totalLeasesMax: [groups[1], "Leases in total"],
  keyBytesMax: [groups[2], "Key", size],
  valueBytesMax: [groups[2], "Value", size],
  requestBytesMax: [groups[2], "Whole request", size],
  txnOperationsMax: [groups[2], "Operations per transaction"],
  batchOperationsMax: [groups[2], "Operations per batch"],
  rangeKeysMax: [groups[2], "Keys per response"],
  connectionsMax: [groups[3], "Connections"],
  watchesMax: [groups[3], "Watches"],
  watchStreamsMax: [groups[3], "Watch streams"],
  pushConcurrencyMax: [groups[3], "Concurrent push requests"],
  pushesPerSecond: [groups[3], "Push requests per second"],
};

interface Props {
  readonly limits: Limits | undefined;
  readonly plan: string;
  /** The tenant's overrides of its plan's limits. Only operators can see them. */
  readonly own?: Limits | undefined;
  readonly children?: ComponentChildren;
}

export function LimitsCard({ limits, plan, own, children }: Props) {
  const all = Object.entries(limitWords) as [Limit, (typeof limitWords)[Limit]][];
  return (
    <Card title="Limits" tools={<Badge>plan {plan}</Badge>}>
      <div class="usage-limits">
        {groups.map((group) => (
          <div key={group}>
            <h3>{group}</h3>
            <dl>
              {all
                .filter(([, [of]]) => of === group)
                .map(([limit, [, words, format = count]]) => (
                  <div key={limit}>
                    <dt>{words}</dt>
                    <dd class="number">
                      {own?.[limit] ? <Badge>custom</Badge> : null} {limits?.[limit] ? format(limits[limit]) : "no limit"}
                    </dd>
                  </div>
                ))}
            </dl>
          </div>
        ))}
      </div>
      {children}
    </Card>
  );
}
