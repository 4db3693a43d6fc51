import { Chart } from "../../ui/chart.js";
import { Card } from "../../ui/page.js";
import { type Flow, flowBetween, type History, runsOf, type Sample } from "./history.js";

/** Rates are averaged over this many samples, so that single messages do not cause spikes. */
const smoothed = 3;

interface Point {
  readonly at: number;
  readonly sample?: Sample;
  readonly flow?: Flow | undefined;
}

export function Charts({ history }: { history: History }) {
  const points = runsOf(history).flatMap((run) =>
    run.flatMap((sample, i): Point[] => {
      const point = { at: sample.at, sample, flow: i > 0 ? flowBetween(run[Math.max(0, i - smoothed)] ?? sample, sample) : undefined };
      return sample.afterGap ? [{ at: sample.at - 0.5 }, point] : [point]; // a point without values breaks the lines
    }),
  );
  const times = points.map(({ at }) => at);
  const series = (label: string, of: (point: Point) => number | undefined) => ({ label, values: points.map((point) => of(point) ?? null) });
  return (
    <div class="columns">
      <Card title="Messages">
        <Chart
          label="Waiting, in-flight and delayed messages over time"
          times={times}
          spanMs={30_000}
          series={[
            series("Waiting", ({ sample }) => sample?.waiting),
            series("In flight", ({ sample }) => sample?.inFlight),
            series("Delayed", ({ sample }) => sample?.delayed),
          ]}
        />
      </Card>
      <Card title="Messages per second">
        <Chart
          label="Incoming, outgoing and returned messages per second over time"
          times={times}
          spanMs={30_000}
          series={[
            series("In", ({ flow }) => flow?.sent),
            series("Out", ({ flow }) => flow?.left),
            series("Returned", ({ flow }) => flow?.returned),
          ]}
        />
      </Card>
    </div>
  );
}
