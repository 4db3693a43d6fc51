// What the page has seen of a queue. The server keeps only the present figures, so rates and trends are made here.

/** A Sample is a queue's figures at one moment. */
export interface Sample {
  /** Milliseconds since 1970. */
  readonly at: number;
  readonly waiting: number;
  readonly inFlight: number;
  readonly delayed: number;
  /** The totals since the queue is there. */
  readonly sent: number;
  readonly delivered: number;
  readonly acked: number;
  readonly returned: number;
  /** Those that are gone: acknowledged, dead, expired or canceled. */
  readonly left: number;
  /** Nothing is known of the time before it, as after an outage. */
  readonly afterGap: boolean;
}

export type History = readonly Sample[];

export const samplesMax = 180;
/** The newest samples are never thinned out: rates and trends are made of them. */
const samplesFresh = 40;
/** Rates and trends go by this much of the past. */
const recentMs = 20_000;

/** extended adds a sample. A full history loses one where the older ones lie closest, so it always reaches back to its beginning. */
export function extended(history: History, sample: Sample): History {
  const last = history.at(-1);
  if (last !== undefined && sample.at <= last.at) {
    return sample.at === last.at ? history : [sample]; // the clock was set back
  }
  // An idle queue is forgotten by the server, and counts from 0 again.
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

/** runsOf are the parts of a history that have no gaps. */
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

/** Flow is what has happened between two samples, in messages a second. */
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
  /** Absent until there are enough samples to tell. */
  readonly trend?: "grows" | "shrinks" | "steady";
  /** Messages have waited for several samples: they have not just arrived. */
  readonly standing?: boolean;
}

/** recentOf says how a queue has moved lately, since the last gap at most. */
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
  // A busy queue goes up and down. It has a trend if its last third lies clear of its first.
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
