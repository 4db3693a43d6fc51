import type { Queue } from "#sdk/gen/flotilla/v1/queue_pb.js";
import { count, counted } from "../../format.js";
import { Badge } from "../../ui/values.js";
import type { Recent } from "./history.js";
import { type Verdict, verdictOf } from "./verdict.js";

const lettersSuffix = "/dead";

/** lettersOf returns the name of a queue's dead-letter queue. */
export function lettersOf(queue: Queue): string {
  return queue.settings?.deadLetterQueue || queue.name + lettersSuffix;
}

/** isForLetters reports whether a queue is a dead-letter queue, based on its name or on other queues' settings. */
export function isForLetters(name: string, others: readonly Queue[] = []): boolean {
  return name.endsWith(lettersSuffix) || others.some(({ settings }) => settings?.deadLetterQueue === name);
}

/** judge diagnoses a queue. A dead-letter queue is not expected to have consumers. */
export function judge(queue: Queue, recent: Recent, forLetters: boolean): Verdict | undefined {
  if (queue.pause) {
    return { tone: "warn", label: "paused", sentence: "No messages are delivered until the queue is unpaused." };
  }
  return forLetters && queue.ready > 0n && !recent.flow?.delivered
    ? { label: "holds dead letters", sentence: "These messages failed in other queues. They stay here until you redrive them." }
    : verdictOf(queue, recent);
}

export function State({ queue, verdict, recent }: { queue: Queue; verdict: Verdict | undefined; recent: Recent }) {
  // The server counts the whole dead-letter queue, which other queues may share if it is named in the settings.
  const mayShare = lettersOf(queue) !== queue.name + lettersSuffix;
  return (
    <span class="queue-state">
      {recent.trend === "grows" && (
        <span class="queue-growing">
          <Badge tone="warn" icon="arrow">
            growing
          </Badge>
        </span>
      )}
      {verdict === undefined ? (
        <span class="quiet small">measuring…</span>
      ) : (
        <Badge tone={verdict.tone} icon={queue.pause && "paused"}>
          {verdict.label}
        </Badge>
      )}
      {queue.pausedGroups > 0n && (
        <Badge tone="warn" icon="paused">
          {counted(queue.pausedGroups, "paused group")}
        </Badge>
      )}
      {queue.dead > 0n && (
        <Badge tone="bad">{mayShare ? `${count(queue.dead)} in its dead-letter queue` : counted(queue.dead, "dead letter")}</Badge>
      )}
    </span>
  );
}
