import { QueueService } from "#sdk/gen/flotilla/v1/queue_pb.js";
import { maySee } from "../../access.js";
import { about, count, counted } from "../../format.js";
import { read, usePoll } from "../../poll.js";
import { href, param } from "../../route.js";
import { Loaded, Notice, Page, Stat, Stats } from "../../ui/page.js";
import { Name, When } from "../../ui/values.js";
import { QueueActions } from "./actions.js";
import { Charts } from "./charts.js";
import { Groups } from "./groups.js";
import { type Recent, recentOf } from "./history.js";
import { Jobs } from "./jobs.js";
import { DeadLetters, DelayedMessages, ownLetters, WaitingMessages } from "./messages.js";
import { PausedBy } from "./pause.js";
import { type Peeked, usePeek } from "./peek.js";
import { PushTargetCards, pushVerdict, usePushTarget } from "./push.js";
import { pauseAfter, record, type Seen } from "./seen.js";
import { Settings } from "./settings.js";
import { isForLetters, judge, lettersOf, State } from "./state.js";

export function QueueDetails({ name }: { name: string }) {
  const seen = usePoll(
    async (signal) => {
      const { queue } = await read(QueueService.method.getQueue, { queue: name }, signal);
      return record(queue ? [queue] : [])[0];
    },
    [],
    { everyMs: (one) => pauseAfter(one ? [one.queue] : []) },
  );
  const { queue, history = [] } = seen.value ?? {};
  const stamp = queue && [queue.ready, queue.counts?.sent, queue.counts?.delivered].join();
  const first = usePeek(queue && name, "from", stamp);
  const delayed = usePeek(queue?.delayed ? name : undefined, "delayed", `${stamp},${queue?.delayed}`, { delayed: true });
  const letters = usePeek(
    queue?.dead && maySee("queue-receive", lettersOf(queue)) ? lettersOf(queue) : undefined,
    "letters",
    [queue?.dead, queue?.counts?.dead].join(),
    { source: name },
  );
  const forLetters = isForLetters(name) || (first.value?.messages.some(({ deadFrom }) => deadFrom !== "") ?? false);
  const recent = recentOf(history);
  const push = usePushTarget(queue?.hasPushTarget ? name : undefined);
  const verdict = queue && (pushVerdict(queue.pause ? undefined : push.value?.target) ?? judge(queue, recent, forLetters));
  return (
    <Page
      title={name}
      under={{ title: "Queues", href: href("queues", { prefix: param("prefix"), after: param("after") }) }}
      tools={queue && <QueueActions queue={queue} />}
      state={queue && <State queue={queue} verdict={verdict} recent={recent} />}
    >
      <Loaded of={seen}>
        {(one) =>
          one && (
            <>
              <Notice tone={verdict?.tone ?? "busy"}>
                {verdict?.sentence ?? "Measuring this queue's throughput…"}
                {one.queue.pause && (
                  <div>
                    <PausedBy of={one.queue.pause} />
                  </div>
                )}
              </Notice>
              <Figures {...one} recent={recent} letters={letters.value} />
              {one.queue.hasPushTarget && <PushTargetCards of={push} />}
              {one.queue.settings?.jobRetention && <Jobs queue={name} />}
              {!forLetters && <Groups queue={one.queue} />}
              <Charts history={history} />
              {one.queue.dead > 0n &&
                (maySee("queue-receive", lettersOf(one.queue)) ? (
                  <DeadLetters queue={lettersOf(one.queue)} origin={name} total={one.queue.dead} peeked={letters} pager="letters" />
                ) : (
                  <Notice tone="warn">
                    You cannot view <Name of={lettersOf(one.queue)} />, which has {counted(one.queue.dead, "dead letter")}.
                  </Notice>
                ))}
              {forLetters ? (
                <DeadLetters queue={name} total={one.queue.ready} peeked={first} pager="from" />
              ) : (
                <WaitingMessages queue={name} total={one.queue.ready} peeked={first} pager="from" />
              )}
              {one.queue.delayed > 0n && <DelayedMessages queue={name} total={one.queue.delayed} peeked={delayed} pager="delayed" />}
              <Settings queue={one.queue} />
            </>
          )
        }
      </Loaded>
    </Page>
  );
}

function Figures({ queue, recent: { flow }, letters }: Seen & { recent: Recent; letters: Peeked | undefined }) {
  const { total, atLeast } = queue.dead > 0n && letters ? ownLetters(letters) : { total: queue.dead, atLeast: false };
  return (
    <Stats>
      <Stat label="Waiting">{count(queue.ready)}</Stat>
      <Stat label="In flight">{count(queue.inFlight)}</Stat>
      <Stat label="Delayed">{count(queue.delayed)}</Stat>
      <Stat label="Oldest">
        <When at={queue.oldestAt} since />
      </Stat>
      <Stat label="In / out per second">{flow ? `${about(flow.sent)} / ${about(flow.left)}` : "…"}</Stat>
      <Stat
        label="Dead letters"
        tone={total > 0n ? "bad" : undefined}
        note={total < queue.dead && `of ${count(queue.dead)} in its dead-letter queue`}
      >
        {count(total)}
        {atLeast && "+"}
      </Stat>
    </Stats>
  );
}
