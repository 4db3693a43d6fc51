// The same diagnosis as `flotilla status`. The server writes all of its texts.
import { fromJson } from "@bufbuild/protobuf";
import type { ComponentChildren, JSX } from "preact";
import {
  type GetStatusResponse,
  GetStatusResponseSchema,
  type StatusProblem,
  StatusService,
} from "#sdk/gen/flotilla/admin/v1/status_pb.js";
import { read, usePoll } from "../../poll.js";
import { identity } from "../../session.js";
import { spell } from "../../text.js";
import { Card, Facts, Notice, Page, Waiting } from "../../ui/page.js";
import { Badge, type Tone } from "../../ui/values.js";

/** A node waits three seconds for the others, so a slow response is not an outage. */
const timeoutMs = 5000;
const tones: Readonly<Record<string, Tone>> = { healthy: "good", critical: "bad" };

export function StatusPage(): JSX.Element {
  const { value } = usePoll(load, [], { everyMs: 3000, lateMs: 2 * timeoutMs, anonymous: true });
  if (!value?.verdict) {
    const unknown = "The status is unknown, because the node that serves this page is not responding. Try another node's console.";
    return <Page title="Status">{value === undefined ? <Waiting /> : <Notice tone="bad">{unknown}</Notice>}</Page>;
  }
  return (
    <Page title="Status" state={<Severity of={value.verdict} />} lead={`As seen from ${spell(value.reportedBy)}.`}>
      {value.problems.length === 0 && <Notice tone="good">No problems were found.</Notice>}
      {value.problems.map((problem) => (
        <Problem key={problem.summary} of={problem} />
      ))}
      <Card title="Cluster">
        <Facts of={Object.fromEntries(value.summaries.map(({ topic, text }) => [topic, spell(text)]))} />
      </Card>
    </Page>
  );
}

function Severity({ of }: { of: string }): JSX.Element {
  return <Badge tone={tones[of] ?? "warn"}>{of}</Badge>;
}

function Problem({ of }: { of: StatusProblem }): JSX.Element {
  const names = spell(of.namespaces.join(", "));
  return (
    <Card title={spell(of.summary)} tools={<Severity of={of.severity} />}>
      <Facts
        of={{
          Impact: spell(of.impact),
          Namespaces: names && of.moreNamespaces ? `including ${names}` : names,
          "Next step": withCode(of.nextStep),
        }}
      />
    </Card>
  );
}

function withCode(text: string): ComponentChildren {
  return spell(text)
    .split("`")
    .map((part, i) => (i % 2 === 0 ? part : <code key={i}>{part}</code>));
}

/** load prefers the authenticated response, which names namespaces. Without a quorum, the node may be unable to verify the credential. */
async function load(end: AbortSignal): Promise<GetStatusResponse | null> {
  const signal = AbortSignal.any([end, AbortSignal.timeout(timeoutMs)]);
  const [named, anonymous] = await Promise.all([
    identity.peek() && read(StatusService.method.getStatus, {}, signal).catch(() => undefined),
    fetch(new URL("../status/cluster", location.href), { signal })
      .then(async (response) => fromJson(GetStatusResponseSchema, await response.json(), { ignoreUnknownFields: true }))
      .catch(() => undefined),
  ]);
  return named ?? anonymous ?? null;
}
