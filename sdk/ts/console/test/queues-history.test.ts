import assert from "node:assert/strict";
import { it } from "node:test";
import { extended, type History, recentOf, runsOf, type Sample, samplesMax } from "../src/pages/queues/history.js";
import { type Figures, verdictOf } from "../src/pages/queues/verdict.js";

const nothing = { waiting: 0, inFlight: 0, delayed: 0, sent: 0, delivered: 0, acked: 0, returned: 0, left: 0, afterGap: false };

function historyOf(seconds: number, at: (second: number) => Partial<Sample>): History {
  let history: History = [];
  for (let second = 0; second < seconds; second++) {
    history = extended(history, { ...nothing, at: second * 1000, ...at(second) });
  }
  return history;
}

it("keeps the first sample and the gaps of a long history, and limits the number of samples", () => {
  const history = historyOf(10_000, (second) => ({ afterGap: second === 777 }));
  assert.equal(history.length, samplesMax);
  assert.equal(history[0]?.at, 0);
  assert.equal(runsOf(history).length, 2);
  assert.ok(history.every(({ at }, i) => at - (history[i - 1]?.at ?? 0) < 200_000));
});

it("computes no rate across a gap or a counter reset", () => {
  assert.equal(recentOf(historyOf(10, (s) => ({ sent: s < 7 ? s : 1000 + 2 * s, afterGap: s === 7 }))).flow?.sent, 2);
  assert.equal(recentOf(historyOf(10, (s) => ({ sent: s < 7 ? 1000 : 3 * s }))).flow?.sent, 3);
});

it("diagnoses the state of a queue", () => {
  const done = (n: number) => ({ delivered: n, acked: n, left: n });
  const cases: [string | undefined, Partial<Figures>, (second: number) => Partial<Sample>][] = [
    ["no consumers", {}, (s) => ({ waiting: s, sent: s })],
    ["waiting", {}, (s) => ({ waiting: s === 11 ? 9 : 0 })],
    ["stalled", { inFlight: 2n }, () => ({ waiting: 9 })],
    ["falling behind", {}, (s) => ({ waiting: 3 * s, sent: 5 * s, ...done(2 * s) })],
    ["coming due", {}, (s) => ({ waiting: 3 * s, ...done(s) })],
    ["catching up", {}, (s) => ({ waiting: 100 - s, ...done(s) })],
    ["flowing", {}, (s) => ({ waiting: (s % 3) * 20, sent: 50 * s, ...done(50 * s) })],
    ["failing", {}, (s) => ({ delivered: 3 * s, returned: 2 * s, acked: s })],
    ["stopped", { stopped: 1n }, () => ({})],
    ["full", { settings: { messagesMax: 9n, fifo: false } }, () => ({})],
    ["at its limit", { atLimit: true }, () => ({})],
    ["groups blocked", { oldestAt: undefined }, () => ({})],
    ["working", { ready: 0n, inFlight: 1n }, () => ({})],
    ["nothing due", { ready: 0n, delayed: 1n }, () => ({})],
    ["empty", { ready: 0n }, () => ({})],
    [undefined, {}, (s) => ({ afterGap: s === 10 })],
  ];
  for (const [label, figures, at] of cases) {
    const queue = { ready: 9n, inFlight: 0n, delayed: 0n, stopped: 0n, atLimit: false, oldestAt: {}, ...figures };
    assert.equal(verdictOf(queue, recentOf(historyOf(12, at)))?.label, label);
  }
});
