import { type GetQuotaUsageResponse, QuotaService, type QuotaUsage } from "#sdk/gen/flotilla/v1/quota_pb.js";
import { LimitsSchema } from "#sdk/gen/flotilla/v1/tenant_pb.js";
import { count, span } from "../../format.js";
import { type Polled, useRead } from "../../poll.js";
import { href } from "../../route.js";
import { identity } from "../../session.js";
import { accountCommand, Command } from "../../ui/command.js";
import { Card, Notice } from "../../ui/page.js";
import { Badge, Bar, Name } from "../../ui/values.js";
import { type Limit, limitWords } from "./limits.js";

/** Titles of limits that are not the tenant's. They are listed only while they reject requests. */
const otherTitles: Readonly<Record<string, string>> = {
  api_key_requests_per_second: "Request rate of an API key",
  api_key_bytes_per_second: "Bandwidth of an API key",
  api_key_connections_max: "Connections of an API key",
  browser_connections_max: "Connections from browsers",
  disk_share_bytes: "Share of a nearly full disk",
};

/** useQuotas polls less often for more namespaces, because the server reads each of them. */
export function useQuotas(): Polled<GetQuotaUsageResponse> {
  const everyMs = ({ quotas }: GetQuotaUsageResponse) =>
    3000 + 100 * Math.min(1000, quotas.find(({ limit }) => limit === "namespaces_max")?.used ?? 0);
  return useRead(QuotaService.method.getQuotaUsage, {}, { everyMs });
}

function describe({ limit }: QuotaUsage) {
  const field = LimitsSchema.fields.find(({ name }) => name === limit);
  const [group, title, format = count] = field ? limitWords[field.localName as Limit] : [undefined, otherTitles[limit] ?? limit];
  return { group, title, format };
}

/** Quotas shows the usage and the rejections of each limit. */
export function Quotas({ of: { quotas, incomplete, rejectedShare } }: { of: GetQuotaUsageResponse }) {
  const rejecting = quotas.filter(({ rejected }) => rejected > 0n);
  const measured = quotas.filter((quota) => quota.limit !== "history_seconds" && describe(quota).group !== undefined);
  const shortened = quotas.find(({ limit, warning }) => limit === "history_seconds" && warning);
  const seesAllQueues = identity.value?.permissions.some(
    ({ actions, namespace, prefix }) => !namespace && !prefix?.length && (actions.includes("inspect") || actions.includes("queue-receive")),
  );
  const near = [
    ...new Set(measured.filter(({ warning, rejected }) => warning && rejected === 0n).map((quota) => describe(quota).title.toLowerCase())),
  ];
  return (
    <>
      {rejecting.length > 0 && (
        <Notice tone="bad">
          <strong>Limits rejected {Math.ceil(100 * rejectedShare)} % of your requests in the last minute.</strong>{" "}
          {rejecting.map((quota) => `${describe(quota).title}: ${count(quota.rejected)} rejected. `)}
          <a href={href("top")}>See who sent them</a>
        </Notice>
      )}
      {near.length > 0 && (
        <Notice tone="warn">
          <strong>At 80 % of the limit or more: {near.join(", ")}.</strong> Requests beyond a limit are rejected. Reduce your usage, or ask
          your operator for a higher limit.
        </Notice>
      )}
      {shortened && (
        <Notice tone="warn">
          <strong>History was shortened to {span(shortened.used * 1000)}.</strong> It exceeded its budget, or a disk is short of space.
        </Notice>
      )}
      <Card title="Current usage against limits">
        <ul class="usage-quotas">
          {measured.map((quota) => (
            <Quota key={`${quota.limit} ${quota.namespace} ${quota.queue}`} of={quota} />
          ))}
        </ul>
        {incomplete && seesAllQueues && (
          <p class="quiet">This list is incomplete: a namespace or node did not respond, or there are over 1,000 namespaces or queues.</p>
        )}
        {!seesAllQueues && (
          <p class="quiet">Only namespaces and queues that you can view are checked. To check all, add the inspect permission.</p>
        )}
        <Command text={accountCommand("quota list")} />
      </Card>
    </>
  );
}

function Quota({ of: quota }: { of: QuotaUsage }) {
  const { used, max, warning, namespace, queue, rejected } = quota;
  const { group, title, format } = describe(quota);
  const share = max > 0n ? used / Number(max) : 0;
  const tone = share >= 1 || rejected > 0n ? "bad" : warning ? "warn" : undefined;
  const scope = group === "Per node" ? "on this node" : group === "Cluster-wide rates" ? "last minute" : "";
  return (
    <li>
      <div>
        <strong>{title}</strong>
        <Badge tone={tone}>
          {rejected > 0n ? `${count(rejected)} rejected` : max > 0n ? `${Math.floor((100 * used) / Number(max))} %` : "no limit"}
        </Badge>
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
