import "uplot/dist/uPlot.min.css";
import "./chart.css";
import { useEffect, useRef } from "preact/hooks";
import uPlot from "uplot";
import { about, clock, moment } from "../format.js";
import { dark } from "../theme.js";

export interface Series {
  readonly label: string;
  /** One value per timestamp, or null where data is missing. */
  readonly values: readonly (number | null)[];
}

interface ChartProps {
  /** The label for screen readers. The page must also show the figures as text. */
  readonly label: string;
  /** Unix milliseconds, in ascending order. */
  readonly times: readonly number[];
  /** Up to three series, distinguished by dash pattern as well as colour. */
  readonly series: readonly Series[];
  readonly format?: (value: number) => string;
  readonly bars?: boolean;
  /** The minimum span of the time axis, so that the first few points do not fill the chart. */
  readonly spanMs?: number;
}

const height = 170;
const dashes = [[], [6, 4], [2, 3]];

export function Chart({ label, times, series, format = about, bars = false, spanMs = 60_000 }: ChartProps) {
  const box = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot>(undefined);
  const data = [times, ...series.map(({ values }) => values)] as unknown as uPlot.AlignedData;
  useEffect(() => {
    const element = box.current;
    if (element === null) {
      return;
    }
    // A canvas cannot use CSS variables.
    const colour = (name: string, share = 100) => {
      element.style.color = `color-mix(in srgb, var(--${name}) ${share}%, transparent)`;
      const found = getComputedStyle(element).color;
      element.style.color = "";
      return found;
    };
    const axis = {
      stroke: colour("quiet"),
      grid: { stroke: colour("line"), width: 1 },
      ticks: { show: false },
      font: "11px system-ui, sans-serif",
    };
    const tick = (at: number, stepMs: number) =>
      stepMs >= 86_400_000 ? moment(at).slice(5, 10) : clock(at).slice(0, stepMs >= 60_000 ? 5 : 8);
    const drawn = new uPlot(
      {
        width: element.clientWidth,
        height,
        ms: 1,
        padding: [8, 24, 0, 0],
        cursor: { y: false, drag: { x: false, y: false } },
        scales: {
          x: { range: (_, first, last) => [Math.min(first, last - spanMs), last] },
          y: { range: (_, _least, most) => [0, Math.max(4, (most ?? 0) * 1.1)] },
        },
        axes: [
          {
            ...axis,
            size: 28,
            space: 80,
            grid: { show: false },
            values: (_, ticks, _axis, _space, step) => ticks.map((at) => tick(at, step)),
          },
          { ...axis, size: 58, values: (_, ticks) => ticks.map(format) },
        ],
        series: [
          { label: "Time", value: (_, at) => (at === null ? "–" : moment(at)) },
          ...series.map(
            (one, i): uPlot.Series => ({
              label: one.label,
              stroke: colour(`series-${i}`),
              width: bars ? 0 : 2,
              dash: dashes[i] ?? [],
              points: { show: false },
              value: (_, value) => (value === null ? "–" : format(value)),
              ...((bars || series.length === 1) && { fill: colour(`series-${i}`, bars ? 85 : 12) }),
              ...(bars && uPlot.paths.bars && { paths: uPlot.paths.bars({ size: [0.8, 40] }) }),
            }),
          ),
        ],
      },
      data,
      element,
    );
    const resizes = new ResizeObserver(() => drawn.setSize({ width: element.clientWidth, height }));
    resizes.observe(element);
    plot.current = drawn;
    return () => {
      resizes.disconnect();
      drawn.destroy();
    };
  }, [dark.value, series.map((one) => one.label).join(), spanMs]);
  useEffect(() => plot.current?.setData(data));
  return <div ref={box} class="chart" role="img" aria-label={label} />;
}

/** A Spark is a sparkline for a table row, scaled from 0 to the largest value. */
export function Spark({ values, label }: { values: readonly number[]; label: string }) {
  const most = Math.max(1, ...values);
  const step = 100 / Math.max(1, values.length - 1);
  const heights = (values.length === 1 ? [...values, ...values] : values).map((value) => (22 - (value / most) * 20).toFixed(1));
  const line = heights.map((y, i) => `${(i * step).toFixed(1)},${y}`).join(" ");
  return (
    <svg class="spark" viewBox="0 0 100 24" preserveAspectRatio="none" role="img" aria-label={label}>
      <polygon points={`0,23 ${line} 100,23`} />
      <polyline points={line} />
    </svg>
  );
}
