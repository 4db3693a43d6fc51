import type { Queue } from "#sdk/gen/flotilla/v1/queue_pb.js";
import { counted } from "../../format.js";
import { Badge } from "../../ui/values.js";
import type { Recent } from "./history.js";
import { type Verdict, verdictOf } from "./verdict.js";

const lettersSuffix = "/dead";

/** lettersOf names the queue that gets the dead letters of another one. */
export function lettersOf(queue: Queue): string {
  return queue.settings?.deadLetterQueue || queue.name + lettersSuffix;
}

/** isForLetters reports whether a queue gets dead letters, by its name or by the settings of others. */
export function isForLetters(name: string, others: readonly Queue[] = []): boolean {
  return name.endsWith(lettersSuffix) || others.some(({ settings }) => settings?.deadLetterQueue === name);
}

/** judge is the verdict on a queue. That nobody receives from one of dead letters is as it should be. */
export function judge(queue: Queue, recent: Recent, forLetters: boolean): Verdict | undefined {
  return forLetters && queue.ready > 0n && !recent.flow?.delivered
    ? { label: "holds dead letters", sentence: "These messages failed in other queues. They stay here until you redrive them." }
    : verdictOf(queue, recent);
}

export function State({ verdict, recent, dead }: { verdict: Verdict | undefined; recent: Recent; dead: bigint }) {
  return (
    <span class="queue-state">
      {recent.trend === "grows" && (
        <span class="queue-growing">
          <Badge tone="warn" icon="arrow">
            growing
          </Badge>
        </span>
      )}
      {verdict === undefined ? <span class="quiet small">measuring…</span> : <Badge tone={verdict.tone}>{verdict.label}</Badge>}
      {dead > 0n && <Badge tone="bad">{counted(dead, "dead letter")}</Badge>}
    </span>
  );
}
