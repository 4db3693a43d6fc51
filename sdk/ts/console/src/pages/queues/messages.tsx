import { useSignal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useEffect } from "preact/hooks";
import { count, size } from "../../format.js";
import type { Polled } from "../../poll.js";
import { textOf } from "../../text.js";
import { type Column, Pager, Table } from "../../ui/list.js";
import { Card, Empty, Loaded } from "../../ui/page.js";
import { Name, None, When } from "../../ui/values.js";
import { openMessage } from "./message.js";
import { type Glimpse, type Peeked, skipMax } from "./peek.js";
import { maySendBack, SendAllBack, SendBack, sendBack } from "./send-back.js";

interface Props {
  /** The queue that has the messages. */
  readonly queue: string;
  readonly total: bigint;
  /** Set if there may be more than `total` messages. */
  readonly atLeast?: boolean;
  readonly peeked: Polled<Peeked | undefined>;
  /** The URL parameter that selects the page. */
  readonly pager: string;
}

export function WaitingMessages(props: Props) {
  const has = (of: (message: Glimpse) => unknown) => props.peeked.value?.messages.some(of) ?? false;
  const columns: (Column<Glimpse> | false)[] = [
    { title: "Body", cell: (message) => <Beginning of={message} /> },
    has(({ group }) => group) && { title: "Group", minor: true, cell: ({ group }) => <Name of={group} max={30} /> },
    has(({ priority }) => priority) && { title: "Priority", number: true, minor: true, cell: ({ priority }) => priority },
    has(({ reason }) => reason) && { title: "Last failure", minor: true, cell: ({ reason }) => <Reason of={reason} /> },
    { title: "Size", number: true, minor: true, cell: (message) => size(message.size) },
    { title: "Sent", number: true, cell: ({ sentAt }) => <When at={sentAt} /> },
  ];
  return (
    <Messages
      {...props}
      title="Next messages"
      columns={columns}
      tools={<span class="quiet small">Viewing does not affect delivery.</span>}
    />
  );
}

export function DelayedMessages(props: Props) {
  const { messages = [], skip = 0, complete } = props.peeked.value ?? {};
  const failed = messages.some(({ reason }) => reason);
  const unlisted = complete && skip + messages.length < props.total;
  const columns: (Column<Glimpse> | false)[] = [
    { title: "Body", cell: (message) => <Beginning of={message} /> },
    failed && { title: "Last failure", minor: true, cell: ({ reason }) => <Reason of={reason} /> },
    { title: "Sent", number: true, minor: true, cell: ({ sentAt }) => <When at={sentAt} /> },
    { title: "Due", number: true, cell: ({ dueAt }) => <When at={dueAt} /> },
  ];
  return (
    <Messages
      {...props}
      title="Delayed messages"
      columns={columns}
      tools={
        unlisted && (
          <span class="quiet small">
            Messages sent with <code>--after-lease</code> count as delayed until their lease ends, but are not listed.
          </span>
        )
      }
    />
  );
}

/** DeadLetters lists the dead letters in `queue`. On the page of another queue, `origin`, it lists only that queue's. */
export function DeadLetters({ origin, ...all }: Props & { origin?: string }) {
  const props = origin === undefined ? all : { ...all, ...ownLetters(all.peeked.value) };
  const letters = props.peeked.value?.messages ?? [];
  const columns: (Column<Glimpse> | false)[] = [
    { title: "Reason", cell: ({ reason }) => <Reason of={reason} /> },
    { title: "Body", minor: true, cell: (letter) => <Beginning of={letter} /> },
    origin === undefined && {
      title: "From",
      minor: true,
      cell: ({ deadFrom }) => (deadFrom ? <Name of={deadFrom} max={30} /> : <None />),
    },
    { title: "Deliveries", number: true, minor: true, cell: ({ deadDeliveries }) => count(deadDeliveries) },
    { title: "Sent", number: true, minor: true, cell: ({ sentAt }) => <When at={sentAt} /> },
    letters.some((letter) => maySendBack(props.queue, letter)) && {
      title: "Action",
      minor: true,
      number: true,
      cell: (letter) => <SendBack queue={props.queue} letter={letter} />,
    },
  ];
  const known = props.peeked.value?.known ?? [];
  const ids = useSignal<readonly bigint[]>([]);
  const isSelected = ({ id }: Glimpse) => ids.value.includes(id);
  const selected = known.filter(isSelected);
  // A message that has left the list must not be selected if it returns.
  useEffect(() => {
    ids.value = ids.value.filter((id) => known.some((letter) => letter.id === id));
  }, [props.peeked.value]);
  const select = (some: readonly Glimpse[], on: boolean) => {
    ids.value = [...ids.value.filter((id) => !some.some((letter) => letter.id === id)), ...(on ? some.map(({ id }) => id) : [])];
  };
  const checkbox = (label: string, some: readonly Glimpse[]) =>
    some.length > 0 && (
      <input
        type="checkbox"
        class="queue-select"
        aria-label={label}
        checked={some.every(isSelected)}
        onChange={(event) => select(some, event.currentTarget.checked)}
      />
    );
  const movable = letters.filter((letter) => maySendBack(props.queue, letter));
  const selector = {
    all: checkbox("Select all on this page", movable),
    one: (letter: Glimpse) => movable.includes(letter) && checkbox(`Select message ${letter.id}`, [letter]),
  };
  const tools = movable.length > 0 && (
    <>
      <button type="button" disabled={selected.length === 0} onClick={() => sendBack(props.queue, selected)}>
        Redrive selected ({selected.length})…
      </button>
      <SendAllBack queue={props.queue} source={origin} total={props.total} most={props.atLeast ? all.total : props.total} />
    </>
  );
  return <Messages {...props} title="Dead letters" columns={columns} tools={tools} selector={selector} />;
}

/** ownLetters counts the dead letters of one source. */
export function ownLetters(peeked: Peeked | undefined): { total: bigint; atLeast: boolean } {
  return { total: BigInt(peeked?.known.length ?? 0), atLeast: !peeked?.complete };
}

interface MessagesProps extends Props {
  readonly title: string;
  readonly tools: ComponentChildren;
  readonly columns: readonly (Column<Glimpse> | false)[];
  /** The checkboxes for the page and for each message. */
  readonly selector?: { readonly all: ComponentChildren; readonly one: (message: Glimpse) => ComponentChildren };
}

function Messages(props: MessagesProps) {
  const { queue, total, atLeast, peeked, title } = props;
  const number: Column<Glimpse> = {
    title: "Message",
    control: props.selector?.all,
    cell: (message) => (
      <span class="number">
        {props.selector?.one(message)}
        <button type="button" class="bare queue-open" aria-label={`Open message ${message.id}`} onClick={() => openMessage(queue, message)}>
          {String(message.id)}
        </button>
      </span>
    ),
  };
  const { messages = [], skip = 0, complete, known = [] } = peeked.value ?? {};
  const end = skip + messages.length;
  const more = messages.length > 0 && end < total && end <= skipMax && (!complete || known.at(-1) !== messages.at(-1));
  return (
    <Card
      flush
      title={
        <>
          {title}{" "}
          {messages.length > 0 && (
            <span class="quiet queue-range">{`${count(skip + 1)}–${count(end)} of ${atLeast ? "at least " : ""}${count(Math.max(end, Number(total)))}`}</span>
          )}
        </>
      }
      tools={props.tools}
    >
      <Loaded of={peeked}>
        {() =>
          messages.length > 0 ? (
            <Table
              label={title}
              rows={messages}
              keyOf={({ id }) => String(id)}
              columns={[number, ...props.columns.filter((one) => one !== false)]}
            />
          ) : (
            <Empty>{skip > 0 ? "No more messages." : "No messages are available."}</Empty>
          )
        }
      </Loaded>
      <Pager name={props.pager} next={more ? String(end) : undefined} />
    </Card>
  );
}

export function Reason({ of }: { of: string }) {
  // A reason from `queue consume` starts with the exit status, and usually ends with the error. So does a Python traceback.
  const lines = of.trim().split("\n");
  const summary = /^(the command ended with|Traceback)/.test(lines[0] ?? "") ? (lines.at(-1) ?? of) : of;
  return of === "" ? <None /> : <Name of={summary.replace(/\s+/g, " ")} max={90} />;
}

export function Beginning({ of: { body, size: whole } }: { of: Pick<Glimpse, "body" | "size"> }) {
  // Truncation may split a UTF-8 character and leave up to three of its bytes.
  const ends = body.length < whole ? [0, 1, 2, 3] : [0];
  const text = ends.map((less) => textOf(body.subarray(0, body.length - less))).find((one) => one !== undefined);
  if (!text) {
    return <span class="quiet">{whole === 0 ? "(empty)" : `${size(whole)} (binary)`}</span>;
  }
  const letters = [...text.replace(/\s+/g, " ")];
  return (
    <span class="mono">
      <Name of={letters.slice(0, 48).join("") + (letters.length > 48 || body.length < whole ? "…" : "")} />
    </span>
  );
}
