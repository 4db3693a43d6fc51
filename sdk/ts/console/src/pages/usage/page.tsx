import { TenantService } from "#sdk/gen/flotilla/v1/tenant_pb.js";
import { read, useRead } from "../../poll.js";
import { identity } from "../../session.js";
import { Loaded, Page } from "../../ui/page.js";
import { PeriodChoice, UsageCharts } from "./charts.js";
import { LimitsCard } from "./limits.js";
import { shownPeriod, useUsage } from "./periods.js";
import { Quotas, useQuotas } from "./quotas.js";

export function UsagePage() {
  const used = useUsage((request, signal) => read(TenantService.method.getUsage, request, signal));
  // This call is cheap and exempt from the administrative rate limit, so it is used to detect outages.
  const limits = useRead(TenantService.method.getLimits, {}, { everyMs: 2000 });
  const quotas = useQuotas();
  return (
    <Page title="Usage" lead={`Usage by ${identity.value?.name} across all of its namespaces.`}>
      <Loaded of={quotas}>{(value) => <Quotas of={value} />}</Loaded>
      <div class="page-head">
        <h2>Usage in the last {shownPeriod()}</h2>
        <PeriodChoice />
      </div>
      <Loaded of={used}>{(value) => <UsageCharts used={value} />}</Loaded>
      <Loaded of={limits}>{(value) => <LimitsCard limits={value.limits} plan={value.plan} />}</Loaded>
    </Page>
  );
}
