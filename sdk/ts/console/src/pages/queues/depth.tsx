import { count } from "../../format.js";
import { type History, runsOf, type Sample } from "./history.js";

/** The minimum span of the time axis, so that the first few points do not fill the chart. */
const spanMinMs = 20_000;

/** Depth charts the queue depth over time, with gaps where there is no data. */
export function Depth({ history, grows }: { history: History; grows: boolean }) {
  const [first, last] = [history[0], history.at(-1)];
  if (first === undefined || last === undefined) {
    return null;
  }
  const spanMs = Math.max(spanMinMs, last.at - first.at);
  const most = Math.max(4, ...history.map(({ waiting }) => waiting));
  const x = ({ at }: Sample) => (99 - ((last.at - at) / spanMs) * 98).toFixed(1);
  const point = (sample: Sample) => `${x(sample)},${(26 - (sample.waiting / most) * 24).toFixed(1)}`;
  const label = `from ${count(first.waiting)} to ${count(last.waiting)} waiting`;
  return (
    <svg
      class="queue-depth"
      data-tone={grows ? "warn" : undefined}
      viewBox="0 0 100 28"
      preserveAspectRatio="none"
      role="img"
      aria-label={label}
    >
      <line x1="0" y1="27" x2="100" y2="27" />
      {runsOf(history).map((run, i) => {
        const [start = last] = run;
        const line = [start, ...run].map(point).join(" "); // a single sample is a dot
        return (
          <g key={i}>
            <polygon points={`${x(start)},27 ${line} ${x(run.at(-1) ?? last)},27`} />
            <polyline points={line} />
          </g>
        );
      })}
    </svg>
  );
}
