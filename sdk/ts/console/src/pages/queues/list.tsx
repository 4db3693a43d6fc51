import { QueueService } from "#sdk/gen/flotilla/v1/queue_pb.js";
import { prefixesOf } from "../../access.js";
import { about, count, counted } from "../../format.js";
import { read } from "../../poll.js";
import { here, param } from "../../route.js";
import { command } from "../../ui/command.js";
import { type Column, Filter, Pager, shownPrefix, Table, useListing } from "../../ui/list.js";
import { Card, Empty, Loaded, Page, Stat, Stats } from "../../ui/page.js";
import { Name, None, When } from "../../ui/values.js";
import { SendButton } from "./actions.js";
import { Depth } from "./depth.js";
import { type Recent, recentOf } from "./history.js";
import { pauseAfter, record, type Seen } from "./seen.js";
import { isForLetters, judge, lettersOf, State } from "./state.js";
import type { Verdict } from "./verdict.js";

const actions = ["inspect", "queue-receive"] as const;

interface Row extends Seen {
  readonly recent: Recent;
  readonly forLetters: boolean;
  readonly verdict: Verdict | undefined;
}

interface Listed {
  readonly rows: readonly Row[];
  readonly more: boolean;
}

export function QueueList() {
  const listed = useListing<Listed>(
    actions,
    async (window, signal) => {
      const { queues, more } = await read(QueueService.method.listQueues, window, signal);
      const rows = record(queues).map((seen) => {
        const [recent, forLetters] = [recentOf(seen.history), isForLetters(seen.queue.name, queues)];
        return { ...seen, recent, forLetters, verdict: judge(seen.queue, recent, forLetters) };
      });
      return { rows, more };
    },
    ({ rows }) => pauseAfter(rows.map(({ queue }) => queue)),
  );
  return (
    <Page
      title="Queues"
      lead="Charts show depth since you opened this page."
      tools={
        <>
          <Filter label="Filter by name prefix" actions={actions} />
          {prefixesOf("queue-send").length > 0 && <SendButton />}
        </>
      }
    >
      <Loaded of={listed}>
        {({ rows, more }) => (
          <>
            {rows.length > 0 && <Totals rows={rows} partial={more || param("after") !== ""} />}
            <Card flush>
              {rows.length > 0 ? (
                <Table label="Queues" rows={rows} keyOf={({ queue }) => queue.name} columns={columns} />
              ) : shownPrefix(actions) === "" && param("after") === "" ? (
                <Empty command={command("queue send", ["mails", "hello"])}>There are no queues yet. Send a message to create one.</Empty>
              ) : (
                <Empty>No queue matches.</Empty>
              )}
              <Pager next={more ? rows.at(-1)?.queue.name : undefined} />
            </Card>
          </>
        )}
      </Loaded>
    </Page>
  );
}

function Totals({ rows, partial }: { rows: readonly Row[]; partial: boolean }) {
  const working = rows.filter(({ forLetters }) => !forLetters);
  const sum = (of: "ready" | "inFlight") => working.reduce((n, { queue }) => n + queue[of], 0n);
  const growing = working.filter(({ recent }) => recent.trend === "grows").length;
  // Count each dead-letter queue once: several queues can share it, and it may be listed itself.
  const letters = new Map(rows.map(({ queue, forLetters }) => (forLetters ? [queue.name, queue.ready] : [lettersOf(queue), queue.dead])));
  const dead = [...letters.values()].reduce((n, more) => n + more, 0n);
  const note = partial && "on this page";
  return (
    <Stats>
      <Stat label="Waiting" note={note}>
        {count(sum("ready"))}
      </Stat>
      <Stat label="In flight" note={note}>
        {count(sum("inFlight"))}
      </Stat>
      <Stat label="Growing" tone={growing > 0 ? "warn" : undefined} note={note}>
        {counted(growing, "queue")}
      </Stat>
      <Stat label="Dead letters" tone={dead > 0n ? "bad" : undefined} note={note}>
        {count(dead)}
      </Stat>
    </Stats>
  );
}

const figure = (n: bigint) => <span class={n === 0n ? "quiet" : undefined}>{count(n)}</span>;
const rate = (n: number | undefined) => (n === undefined ? <None /> : <span class={n === 0 ? "quiet" : undefined}>{about(n)}</span>);

const columns: readonly Column<Row>[] = [
  {
    title: "Queue",
    cell: ({ queue, verdict, recent }) => (
      <div class="queue-name">
        <a href={here({ name: queue.name })}>
          <Name of={queue.name} max={48} />
        </a>
        <State queue={queue} verdict={verdict} recent={recent} />
      </div>
    ),
  },
  { title: "Depth", cell: ({ history, recent }) => <Depth history={history} grows={recent.trend === "grows"} /> },
  { title: "Waiting", number: true, cell: ({ queue }) => <strong>{figure(queue.ready)}</strong> },
  { title: "In flight", number: true, minor: true, cell: ({ queue }) => figure(queue.inFlight) },
  { title: "Delayed", number: true, minor: true, cell: ({ queue }) => figure(queue.delayed) },
  { title: "Oldest", number: true, minor: true, cell: ({ queue }) => <When at={queue.oldestAt} since /> },
  { title: "In / s", number: true, minor: true, cell: ({ recent }) => rate(recent.flow?.sent) },
  { title: "Out / s", number: true, minor: true, cell: ({ recent }) => rate(recent.flow?.left) },
];
