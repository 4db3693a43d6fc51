import { AdminService, type Tenant, TenantState } from "#sdk/gen/flotilla/admin/v1/admin_pb.js";
import { counted, moment, msOf } from "../../format.js";
import { read, usePoll } from "../../poll.js";
import { href } from "../../route.js";
import { Command, command } from "../../ui/command.js";
import { Loaded, Notice, Page } from "../../ui/page.js";
import { Name, When } from "../../ui/values.js";
import { PeriodChoice, UsageCharts } from "../usage/charts.js";
import { LimitsCard } from "../usage/limits.js";
import { useUsage } from "../usage/periods.js";
import { ApiKeys } from "./api-keys.js";
import { Audit } from "./audit.js";
import { Namespaces } from "./namespaces.js";
import { StateBadge } from "./state.js";

export function TenantPage({ name }: { name: string }) {
  const polled = usePoll(async (signal) => (await read(AdminService.method.getTenant, { tenant: name }, signal)).tenant, [], {
    everyMs: 2000,
  });
  const tenant = polled.value;
  return (
    <Page
      title={name}
      under={{ title: "Tenants", href: href("tenants") }}
      state={tenant && <StateBadge of={tenant} />}
      lead={
        tenant && (
          <>
            {tenant.description && [<Name key="description" of={tenant.description} max={256} />, " · "]}
            {counted(tenant.namespaces, "namespace")} · weight {tenant.weight} · created <When at={tenant.createTime} />
          </>
        )
      }
      tools={tenant && <PeriodChoice />}
    >
      <Loaded of={polled}>{(value) => value && <Details key={String(value.number)} tenant={value} />}</Loaded>
    </Page>
  );
}

function Details({ tenant }: { tenant: Tenant }) {
  const { name, state, purgeTime } = tenant;
  const used = useUsage(
    async (usage, signal) => (await read(AdminService.method.getUsage, { tenant: name, usage }, signal)).usage,
    Number(tenant.namespaces),
  );
  return (
    <>
      {state !== TenantState.ACTIVE && !tenant.restoring && (
        <Notice tone="warn">
          <div class="stack">
            <p>Its credentials are disabled. Its data {purgeTime ? `will be deleted after ${moment(msOf(purgeTime))}` : "is kept"}.</p>
            <Command text={command("tenant resume", [name])} />
          </div>
        </Notice>
      )}
      <Loaded of={used}>{(value) => <UsageCharts used={value} />}</Loaded>
      <Namespaces tenant={tenant} />
      <LimitsCard limits={tenant.limits} plan={tenant.plan} own={tenant.ownLimits}>
        <Command text={command("tenant set-limits", [name], { plan: tenant.plan })} />
      </LimitsCard>
      <ApiKeys tenant={tenant} />
      <Audit tenant={tenant} />
    </>
  );
}
