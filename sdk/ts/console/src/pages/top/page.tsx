import { TopAdminService } from "#sdk/gen/flotilla/admin/v1/top_pb.js";
import { type GetTopResponse, TopOrder, type TopRow, TopService } from "#sdk/gen/flotilla/v1/top_pb.js";
import { size } from "../../format.js";
import { read, usePoll } from "../../poll.js";
import { go, here, param } from "../../route.js";
import { audience } from "../../session.js";
import { accountCommand, Command } from "../../ui/command.js";
import { Card, Empty, Loaded, Notice, Page, Stat, Stats } from "../../ui/page.js";
import { Choice } from "../../ui/values.js";
import { latency, Rows, rate } from "./rows.js";

const orders: ReadonlyMap<string, TopOrder> = new Map([
  ["requests", TopOrder.REQUESTS],
  ["bytes", TopOrder.BYTES],
  ["work", TopOrder.WORK],
  ["rejected", TopOrder.REJECTED],
  ["latency", TopOrder.LATENCY],
]);

interface Report {
  readonly traffic?: GetTopResponse | undefined;
  readonly tenants?: readonly TopRow[];
  readonly missingNodes?: Readonly<Record<string, string>>;
}

export function TopPage() {
  const own = audience === "tenants";
  const tenant = own ? "" : param("tenant");
  const sort = orders.has(param("sort")) ? param("sort") : "requests";
  const order = orders.get(sort) ?? TopOrder.REQUESTS;
  const polled = usePoll<Report>(
    async (signal) =>
      own
        ? { traffic: await read(TopService.method.getTop, { order }, signal) }
        : read(TopAdminService.method.getTop, { tenant, order }, signal),
    [tenant, order],
    { everyMs: 2000 },
  );
  return (
    <Page
      title={tenant ? `Traffic of ${tenant}` : "Live traffic"}
      {...(tenant && { under: { title: "All tenants", href: here({ tenant: undefined }) } })}
      lead="Averages over the last minute, across all nodes. “Now” is the request rate of the last five seconds."
      tools={<Choice label="Sort by" of={[...orders.keys()]} value={sort} onChange={(to) => go(here({ sort: to }), true)} />}
    >
      <Loaded of={polled}>{(report) => <Traffic of={report} />}</Loaded>
      <Command text={accountCommand("top", [], { own, tenant: tenant || false, sort: sort !== "requests" && sort })} />
    </Page>
  );
}

function Traffic({ of: { traffic, tenants = [], missingNodes = {} } }: { of: Report }) {
  if (traffic?.total === undefined) {
    return null;
  }
  const { total, nodes, nodesReporting, detailSeconds } = traffic;
  const rejected = Object.values(total.rejectedPerSecond).reduce((sum, one) => sum + one, 0);
  const failed = Object.values(total.failedPerSecond).reduce((sum, one) => sum + one, 0);
  const missing = Object.entries(missingNodes).map(([node, reason]) => ` ${node} ${reason}.`);
  return (
    <>
      {nodesReporting < nodes && (
        <Notice tone="warn">
          Partial result from {nodesReporting} of {nodes} nodes.{missing.sort()}
        </Notice>
      )}
      {traffic.detailsUnavailable && <Notice tone="warn">The lists are incomplete, because too many tenants are being viewed.</Notice>}
      <Stats>
        <Stat label="Requests per second" note={`${rate(total.currentRequestsPerSecond)} now`}>
          {rate(total.requestsPerSecond)}
        </Stat>
        <Stat label="Bytes per second">{size(Math.round(total.bytesPerSecond))}</Stat>
        <Stat
          label="Rejected per second"
          tone={rejected > 0 ? "warn" : undefined}
          note={Object.keys(total.rejectedPerSecond).sort().join(", ")}
        >
          {rate(rejected)}
        </Stat>
        <Stat label="Failed per second" tone={failed > 0 ? "warn" : undefined} note={Object.keys(total.failedPerSecond).sort().join(", ")}>
          {rate(failed)}
        </Stat>
        <Stat label="Mean latency">{latency(total.latencyMeanSeconds)}</Stat>
      </Stats>
      {detailSeconds < 60 && <p class="quiet">The lists are estimated from the last {detailSeconds} s.</p>}
      {total.requestsPerSecond === 0 && (
        <Card>
          <Empty>No requests in the last minute.</Empty>
        </Card>
      )}
      <Rows title="Tenants" of={tenants} />
      <Rows title="API keys" of={traffic.apiKeys} />
      <Rows title="Hottest keys" of={traffic.keys} />
      <Rows title="Hottest queues" of={traffic.queues} />
      <Rows title="Client addresses" of={traffic.addresses} />
      <Rows title="Operations" of={traffic.operations} />
      <Rows title="Namespaces" of={traffic.namespaces} />
      {traffic.restricted && <p class="quiet">Only the keys and queues that you may read are listed.</p>}
    </>
  );
}
