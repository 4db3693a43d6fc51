import "./usage.css";
import type { Usage } from "#sdk/gen/flotilla/v1/tenant_pb.js";
import { about, count, moment, msOf, size, span } from "../../format.js";
import { go, here } from "../../route.js";
import { Chart } from "../../ui/chart.js";
import { Table } from "../../ui/list.js";
import { Card, Stat, Stats } from "../../ui/page.js";
import { Choice } from "../../ui/values.js";
import { hourMs, type Period, periods, shownPeriod, type Used } from "./periods.js";

type Measure = Exclude<keyof Usage, `$${string}`>;

export function PeriodChoice() {
  return (
    <div class="usage-period">
      <Choice
        label="Period"
        of={Object.keys(periods) as Period[]}
        value={shownPeriod()}
        onChange={(period) => go(here({ hours: period === "24 hours" ? undefined : String(periods[period]) }), true)}
      />
    </div>
  );
}

/** UsageCharts shows a tenant's usage as totals, hourly charts and hourly figures. */
export function UsageCharts({ used: { usage, hours, at } }: { used: Used }) {
  const byHour = new Map(usage?.hours.map((hour) => [hour.startTime && msOf(hour.startTime), hour.usage]));
  const of = (hour: number, measure: Measure) => Number(byHour.get(hour)?.[measure] ?? 0);
  const total = (measure: Measure) => Number(usage?.total?.[measure] ?? 0);
  const series = (label: string, measure: Measure) => ({ label, values: hours.map((hour) => of(hour, measure)) });
  // The server reports byte-seconds, and the current hour is incomplete.
  const stored = (hour: number) => Math.round(of(hour, "storedByteSeconds") / (Math.min(hourMs, Math.max(1000, at - hour)) / 1000));
  const bytes = (n: number) => size(Math.round(n));
  const active = hours.filter((hour) => byHour.has(hour)).reverse();
  const figures = (title: string, measure: Measure, format: (n: number) => string = count) => ({
    title,
    number: true,
    cell: (hour: number) => format(of(hour, measure)),
  });
  return (
    <>
      <Stats>
        <Stat label="Requests" note={`peak ${about(Math.max(...hours.map((hour) => of(hour, "requests"))))} per hour`}>
          {about(total("requests"))}
        </Stat>
        <Stat label="Read units" note="up to 4 KiB each">
          {about(total("readUnits"))}
        </Stat>
        <Stat label="Write units" note="up to 1 KiB each">
          {about(total("writeUnits"))}
        </Stat>
        <Stat label="Traffic" note={`${size(total("bytesIn"))} in, ${size(total("bytesOut"))} out`}>
          {size(total("bytesIn") + total("bytesOut"))}
        </Stat>
        <Stat label="Queue messages" note="sent and received">
          {about(total("messages"))}
        </Stat>
        <Stat label="Watch time" note="across all watches">
          {span(total("watchSeconds") * 1000)}
        </Stat>
      </Stats>
      <div class="usage-charts">
        <Card title="Requests by hour">
          <Chart label="Requests by hour" times={hours} series={[series("Requests", "requests")]} />
        </Card>
        <Card title="Reads and writes by hour">
          <Chart
            label="Read and write units by hour"
            times={hours}
            series={[series("Read units", "readUnits"), series("Write units", "writeUnits")]}
          />
        </Card>
        <Card title="Traffic by hour">
          <Chart label="Bytes by hour" times={hours} format={bytes} series={[series("In", "bytesIn"), series("Out", "bytesOut")]} />
        </Card>
        <Card title="Stored">
          <Chart label="Bytes stored" times={hours} format={bytes} series={[{ label: "Hourly average", values: hours.map(stored) }]} />
        </Card>
      </div>
      {active.length > 0 && (
        <details class="card usage-hours">
          <summary>Hourly data</summary>
          <Table
            label="Usage by hour"
            rows={active}
            keyOf={String}
            stacks
            columns={[
              { title: "Hour", cell: (hour) => <time>{moment(hour).slice(0, 16)}</time> },
              figures("Requests", "requests"),
              figures("Read units", "readUnits"),
              figures("Write units", "writeUnits"),
              figures("In", "bytesIn", size),
              figures("Out", "bytesOut", size),
              figures("Messages", "messages"),
              { title: "Stored", number: true, cell: (hour) => size(stored(hour)) },
            ]}
          />
        </details>
      )}
    </>
  );
}
