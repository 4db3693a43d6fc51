import { useSignal } from "@preact/signals";
import {
  type GetPushTargetResponse,
  type PushAttempt,
  PushOutcome,
  PushPauseReason,
  PushService,
  PushState,
  type PushTarget,
} from "#sdk/gen/flotilla/v1/push_pb.js";
import { count, msOf } from "../../format.js";
import { absentOn, type Polled, read, usePoll } from "../../poll.js";
import { Table } from "../../ui/list.js";
import { Card, Empty, Facts, Loaded, Notice } from "../../ui/page.js";
import { Badge, Name, type Tone, When } from "../../ui/values.js";
import { PushActions } from "./push-actions.js";
import { time } from "./settings.js";
import type { Verdict } from "./verdict.js";

const states: Partial<Record<PushState, readonly [tone: Tone, label: string, explanation?: string]>> = {
  [PushState.ACTIVE]: ["good", "active"],
  [PushState.SLOWED]: ["warn", "slowed", "The target is overloaded, and gets fewer requests until it recovers."],
  [PushState.DOWN]: [
    "bad",
    "down",
    "The target is unavailable. It is probed with one message at a time, which does not count toward the delivery limit.",
  ],
  [PushState.PAUSED]: ["warn", "paused", "Messages wait in the queue until you resume the target."],
  [PushState.DISABLED]: ["bad", "disabled", "The target responded with 410 Gone. Messages wait in the queue until you resume it."],
};

const pauseReasons: Partial<Record<PushPauseReason, string>> = {
  [PushPauseReason.CREDENTIAL_REVOKED]: "The credential that set this target was revoked or has expired.",
  [PushPauseReason.RESTORED]: "This namespace was forked, restored or moved, so check that it should call this URL.",
};

/** usePushTarget polls a queue's push target, which may have been deleted since the queue was read. Without a queue, it makes no requests. */
export function usePushTarget(queue: string | undefined): Polled<GetPushTargetResponse | null> {
  const load = async (signal: AbortSignal) =>
    queue === undefined ? null : read(PushService.method.getPushTarget, { queue }, signal).catch(absentOn("PUSH_TARGET_NOT_FOUND"));
  return usePoll(load, [queue], { everyMs: 2000 });
}

/** pushVerdict explains why a target is not delivering normally. It is undefined for an active target. */
export function pushVerdict(target: PushTarget | undefined): Verdict | undefined {
  const state = target && states[target.state];
  if (target === undefined || state?.[2] === undefined) {
    return undefined;
  }
  const [tone, label, explanation] = state;
  return { tone, label: `target ${label}`, sentence: `${pauseReasons[target.pauseReason] ?? ""} ${explanation}`.trim() };
}

/** PushTargetCards shows a push target's health, settings and recent attempts. */
export function PushTargetCards({ of: polled }: { of: Polled<GetPushTargetResponse | null> }) {
  return (
    <Loaded of={polled}>
      {(found) =>
        found?.target && (
          <>
            <Target of={found.target} />
            <Attempts of={found.attempts} />
          </>
        )
      }
    </Loaded>
  );
}

function Target({ of: target }: { of: PushTarget }) {
  const test = useSignal<{ attempt: PushAttempt | undefined; version: bigint } | undefined>(undefined);
  const tested = test.value?.version === target.version ? test.value.attempt : undefined;
  const [tone, label] = states[target.state] ?? ["busy", "unknown"];
  const { settings } = target;
  const headers = [...Object.keys(settings?.headers ?? {}).sort(), ...target.secretHeaderNames.map((name) => `${name} (secret)`)];
  return (
    <Card
      title="Push target"
      tools={<PushActions of={target} onTested={(attempt) => (test.value = { attempt, version: target.version })} />}
    >
      <p class="row">
        <Badge tone={tone}>{label}</Badge>
        <Name of={settings?.url ?? ""} max={200} />
      </p>
      {tested && (
        <Notice tone={tested.error ? "bad" : "good"}>
          The test {tested.error ? "failed" : "succeeded"} after {time(tested.duration)}: <ResponseText of={tested} />
        </Notice>
      )}
      <Facts
        of={{
          Running: `${count(target.running)} of ${count(settings?.concurrency ?? 0)}`,
          Succeeded: count(target.succeeded),
          Failed: count(target.failed),
          "Last success": <When at={target.lastSuccessAt} />,
          "Last failure": <When at={target.lastFailureAt} />,
          "Next attempt": target.nextAttemptAt && <When at={target.nextAttemptAt} />,
          Timeout: time(settings?.timeout),
          "Retry period": time(settings?.retryPeriod),
          Backoff: `${time(settings?.backoffMin)} to ${time(settings?.backoffMax)}`,
          Headers: headers.length > 0 && <Name of={headers.join(", ")} max={200} />,
          "Previous secret expires": target.previousSecretExpiresAt && <When at={target.previousSecretExpiresAt} />,
          "Set by": <Name of={target.setBy} />,
        }}
      />
    </Card>
  );
}

function Attempts({ of: attempts }: { of: readonly PushAttempt[] }) {
  return (
    <Card flush title="Recent attempts" tools={<span class="quiet small">The last 10 successes and 10 failures</span>}>
      {attempts.length === 0 ? (
        <Empty>No attempts yet.</Empty>
      ) : (
        <Table
          label="Recent attempts"
          rows={attempts}
          keyOf={({ messageId, attempt, startedAt }) => [messageId, attempt, startedAt && msOf(startedAt)].join()}
          columns={[
            { title: "Started", cell: ({ startedAt }) => <When at={startedAt} /> },
            { title: "Result", cell: (attempt) => <Result of={attempt} /> },
            { title: "Message", number: true, minor: true, cell: ({ messageId }) => String(messageId) },
            { title: "Attempt", number: true, minor: true, cell: ({ attempt }) => count(attempt) },
            { title: "Duration", number: true, minor: true, cell: ({ duration }) => time(duration) },
          ]}
        />
      )}
    </Card>
  );
}

function Result({ of: attempt }: { of: PushAttempt }) {
  return (
    <span class="row">
      <Badge tone={attempt.outcome === PushOutcome.THROTTLED ? "warn" : attempt.error ? "bad" : "good"}>
        {(PushOutcome[attempt.outcome] ?? "unknown").toLowerCase().replace("_", " ")}
      </Badge>
      <ResponseText of={attempt} />
    </span>
  );
}

/** ResponseText shows a receiver's response, which is untrusted and often HTML, as text. */
function ResponseText({ of: { error, status } }: { of: PushAttempt }) {
  return <Name of={error || `HTTP ${status}`} max={200} />;
}
