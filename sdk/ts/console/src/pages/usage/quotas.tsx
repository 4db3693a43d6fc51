import { type GetQuotaUsageResponse, QuotaService, type QuotaUsage } from "#sdk/gen/flotilla/v1/quota_pb.js";
import { LimitsSchema } from "#sdk/gen/flotilla/v1/tenant_pb.js";
import { count } from "../../format.js";
import { type Polled, usePoll } from "../../poll.js";
import { href } from "../../route.js";
import { api, identity } from "../../session.js";
import { accountCommand, Command } from "../../ui/command.js";
import { Card, Notice } from "../../ui/page.js";
import { Badge, Bar, Name } from "../../ui/values.js";
import { type Limit, limitWords } from "./limits.js";
import type { Rates } from "./rates.js";

/** The same threshold as the server's, for the rates that the page measures itself. */
const warningShare = 0.8;

/** useQuotas polls less often for more namespaces, because the server reads each of them. */
export function useQuotas(): Polled<GetQuotaUsageResponse> {
  return usePoll((signal) => api.unary(QuotaService.method.getQuotaUsage, {}, { signal }), [], {
    everyMs: ({ quotas }) => 10_000 + 100 * Math.min(1000, quotas.find(({ limit }) => limit === "namespaces_max")?.used ?? 0),
  });
}

function describe({ limit }: QuotaUsage) {
  const field = LimitsSchema.fields.find(({ name }) => name === limit);
  const [group, title, format = count] = field ? limitWords[field.localName as Limit] : [undefined, limit];
  return { group, title, format };
}

/** Quotas shows usage against each limit. `rates` replace the hourly averages once they are known. */
export function Quotas({ of: { quotas, incomplete }, rates }: { of: GetQuotaUsageResponse; rates: Rates | undefined }) {
  const current = quotas.map((quota) => {
    const used = rates?.[quota.limit];
    return used === undefined ? quota : { ...quota, used, warning: quota.max > 0n && used >= warningShare * Number(quota.max) };
  });
  const seesAllQueues = identity.value?.permissions.some(
    ({ actions, namespace, prefix }) => !namespace && !prefix?.length && (actions.includes("inspect") || actions.includes("queue-receive")),
  );
  const near = [...new Set(current.filter(({ warning }) => warning).map((quota) => describe(quota).title.toLowerCase()))];
  return (
    <>
      {near.length > 0 && (
        <Notice tone="warn">
          <strong>At 80 % of the limit or more: {near.join(", ")}.</strong> Requests beyond a limit are rejected. Reduce your usage, or ask
          your operator for a higher limit.
        </Notice>
      )}
      <Card title="Current usage against limits">
        <ul class="usage-quotas">
          {current.map((quota) => (
            <Quota
              key={`${quota.limit} ${quota.namespace} ${quota.queue}`}
              of={quota}
              period={rates ? "last minute" : "average this hour"}
            />
          ))}
        </ul>
        {incomplete && seesAllQueues && (
          <p class="quiet">This list is incomplete: a namespace did not respond, or there are over 1,000 namespaces or queues.</p>
        )}
        {!seesAllQueues && (
          <p class="quiet">Only namespaces and queues that you can view are checked. To check all, add the inspect permission.</p>
        )}
        <Command text={accountCommand("quota list")} />
      </Card>
    </>
  );
}

function Quota({ of: quota, period }: { of: QuotaUsage; period: string }) {
  const { used, max, warning, namespace, queue } = quota;
  const { group, title, format } = describe(quota);
  const share = max > 0n ? used / Number(max) : 0;
  const tone = share >= 1 ? "bad" : warning ? "warn" : undefined;
  const scope = group === "Per node" ? "on this node" : group === "Cluster-wide rates" ? period : "";
  return (
    <li>
      <div>
        <strong>{title}</strong>
        <Badge tone={tone}>{max > 0n ? `${Math.floor((100 * used) / Number(max))} %` : "no limit"}</Badge>
      </div>
      <Bar share={share} tone={tone} />
      <div class="small">
        <span class="number">
          {format(BigInt(Math.round(used)))}
          {max > 0n && ` of ${format(max)}`}
        </span>
        {namespace ? (
          <a href={href(queue ? "queues" : "keys", { ns: namespace, name: queue })}>
            <Name of={queue ? `${queue} in ${namespace}` : `in namespace ${namespace}`} max={40} />
          </a>
        ) : (
          <span class="quiet">{scope}</span>
        )}
      </div>
    </li>
  );
}
