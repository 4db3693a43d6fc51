import { useSignal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { count, size } from "../../format.js";
import type { Polled } from "../../poll.js";
import { textOf } from "../../text.js";
import { type Column, Pager, Table } from "../../ui/list.js";
import { Card, Empty, Loaded } from "../../ui/page.js";
import { Name, None, When } from "../../ui/values.js";
import { MessageDialog } from "./message.js";
import { type Glimpse, type Peeked, skipMax } from "./peek.js";
import { maySendBack, SendAllBack, SendBack } from "./send-back.js";

interface Props {
  /** The queue that has the messages. */
  readonly queue: string;
  readonly total: bigint;
  readonly peeked: Polled<Peeked | undefined>;
  /** The parameter of the address that names the page. */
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

/** DeadLetters lists the letters in `queue`. `origin` is the queue on whose page they are shown, if that is another one. */
export function DeadLetters({ origin, ...props }: Props & { origin?: string }) {
  const letters = props.peeked.value?.messages ?? [];
  const columns: (Column<Glimpse> | false)[] = [
    { title: "Reason", cell: ({ reason }) => <Reason of={reason} /> },
    { title: "Body", minor: true, cell: (letter) => <Beginning of={letter} /> },
    letters.some(({ deadFrom }) => deadFrom !== origin) && {
      title: "From",
      minor: true,
      cell: ({ deadFrom }) => (deadFrom ? <Name of={deadFrom} max={30} /> : <None />),
    },
    { title: "Deliveries", number: true, minor: true, cell: ({ deadDeliveries }) => count(deadDeliveries) },
    { title: "Sent", number: true, minor: true, cell: ({ sentAt }) => <When at={sentAt} /> },
    letters.some((letter) => maySendBack(props.queue, letter)) && {
      title: "Action",
      number: true,
      cell: (letter) => <SendBack queue={props.queue} letter={letter} />,
    },
  ];
  const tools = <SendAllBack queue={props.queue} total={props.total} shown={letters} />;
  return <Messages {...props} title="Dead letters" columns={columns} tools={tools} />;
}

function Messages(props: Props & { title: string; tools: ComponentChildren; columns: readonly (Column<Glimpse> | false)[] }) {
  const { queue, total, peeked, title } = props;
  const opened = useSignal<Glimpse | undefined>(undefined);
  const number: Column<Glimpse> = {
    title: "Message",
    cell: (message) => (
      <button type="button" class="bare queue-open" aria-label={`Open message ${message.id}`} onClick={() => (opened.value = message)}>
        {String(message.id)}
      </button>
    ),
  };
  const { messages = [], skip = 0 } = peeked.value ?? {};
  const end = skip + messages.length;
  return (
    <Card
      flush
      title={
        <>
          {title}{" "}
          {messages.length > 0 && (
            <span class="quiet queue-range">{`${count(skip + 1)}–${count(end)} of ${count(Math.max(end, Number(total)))}`}</span>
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
      <Pager name={props.pager} next={messages.length > 0 && end < total && end <= skipMax ? String(end) : undefined} />
      {opened.value && <MessageDialog queue={queue} glimpse={opened.value} onClose={() => (opened.value = undefined)} />}
    </Card>
  );
}

function Reason({ of }: { of: string }) {
  return of === "" ? <None /> : <Name of={of.replace(/\s+/g, " ")} max={90} />;
}

function Beginning({ of: { body, size: whole } }: { of: Glimpse }) {
  // The cut may go through a letter, of which up to three bytes are left.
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
