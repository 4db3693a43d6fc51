// A queue's sample history. The server has only current statistics, so rates and trends are computed here.

/** A Sample is a snapshot of a queue's statistics. */
export interface Sample {
  /** Milliseconds since 1970. */
  readonly at: number;
  readonly waiting: number;
  readonly inFlight: number;
  readonly delayed: number;
  /** Totals since the queue was created. */
  readonly sent: number;
  readonly delivered: number;
  readonly acked: number;
  readonly returned: number;
  /** Messages that have left the queue: acknowledged, dead-lettered, expired or canceled. */
  readonly left: number;
  /** Whether a gap in the data, such as an outage, precedes this sample. */
  readonly afterGap: boolean;
}

export type History = readonly Sample[];

export const samplesMax = 180;
/** The newest samples are never downsampled, because rates and trends use them. */
const samplesFresh = 40;
/** The time window for rates and trends. */
const recentMs = 20_000;

/** extended appends a sample. A full history drops an older sample where they are densest, so it still covers the whole period. */
export function extended(history: History, sample: Sample): History {
  const last = history.at(-1);
  if (last !== undefined && sample.at <= last.at) {
    return sample.at === last.at ? history : [sample]; // the clock was set back
  }
  // The server discards an idle queue, which resets its totals to 0.
  const anew = last !== undefined && (sample.sent < last.sent || sample.left < last.left || sample.delivered < last.delivered);
  const next = [...history, anew ? { ...sample, afterGap: true } : sample];
  if (next.length > samplesMax) {
    const room = (i: number) => (next[i + 1]?.at ?? 0) - (next[i - 1]?.at ?? 0);
    let closest = 1;
    for (let i = 2; i < next.length - samplesFresh; i++) {
      closest = room(i) < room(closest) ? i : closest;
    }
    const [dropped] = next.splice(closest, 1);
    const behind = next[closest];
    if (dropped?.afterGap && behind !== undefined) {
      next[closest] = { ...behind, afterGap: true };
    }
  }
  return next;
}

/** runsOf splits a history at its gaps. */
export function runsOf(history: History): Sample[][] {
  const runs: Sample[][] = [];
  for (const sample of history) {
    if (sample.afterGap || runs.length === 0) {
      runs.push([]);
    }
    runs.at(-1)?.push(sample);
  }
  return runs;
}

/** Flow holds the rates between two samples, in messages per second. */
export interface Flow {
  readonly ms: number;
  readonly sent: number;
  readonly delivered: number;
  readonly acked: number;
  readonly returned: number;
  readonly left: number;
}

export function flowBetween(first: Sample, last: Sample): Flow {
  const ms = last.at - first.at;
  const rate = (of: Exclude<keyof Flow, "ms">) => ((last[of] - first[of]) * 1000) / ms;
  return { ms, sent: rate("sent"), delivered: rate("delivered"), acked: rate("acked"), returned: rate("returned"), left: rate("left") };
}

export interface Recent {
  /** Absent until there are two samples. */
  readonly flow?: Flow;
  /** Absent until there are enough samples. */
  readonly trend?: "grows" | "shrinks" | "steady";
  /** Whether messages have been waiting for several samples. */
  readonly standing?: boolean;
}

/** recentOf summarises a queue's recent activity. It ignores samples before the last gap. */
export function recentOf(history: History): Recent {
  const run = runsOf(history.slice(-samplesFresh)).at(-1) ?? [];
  const last = run.at(-1);
  const samples = run.filter(({ at }, i) => (last?.at ?? 0) - at <= recentMs || i >= run.length - 4);
  const [first] = samples;
  if (first === undefined || last === undefined || first === last) {
    return {};
  }
  const flow = flowBetween(first, last);
  if (samples.length < 4) {
    return { flow };
  }
  // A busy queue fluctuates, so report a trend only if the first and last thirds of the samples do not overlap.
  const third = Math.ceil(samples.length / 3);
  const depths = samples.map(({ waiting }) => waiting);
  const [early, late] = [depths.slice(0, third), depths.slice(-third)];
  const clear = (upper: number[], lower: number[]) => Math.min(...upper) - Math.max(...lower) >= 2;
  return {
    flow,
    standing: depths.slice(-4).every((depth) => depth > 0),
    trend: clear(late, early) ? "grows" : clear(early, late) && last.waiting > 0 ? "shrinks" : "steady",
  };
}
