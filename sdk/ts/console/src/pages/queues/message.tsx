import { QueueService } from "#sdk/gen/flotilla/v1/queue_pb.js";
import { count, size } from "../../format.js";
import { absentOn, read } from "../../poll.js";
import { openLoaded, useClose } from "../../ui/act.js";
import { Command, command } from "../../ui/command.js";
import { Dialog } from "../../ui/dialog.js";
import { Facts, Notice } from "../../ui/page.js";
import { Value } from "../../ui/value.js";
import { Name, When } from "../../ui/values.js";
import type { Glimpse } from "./peek.js";

/** openMessage shows a complete message. Bodies are immutable, so the full body is fetched only once. */
export function openMessage(queue: string, glimpse: Glimpse): void {
  const title = `${glimpse.deadFrom ? "Dead letter" : "Message"} ${glimpse.id}`;
  const whole = (signal: AbortSignal) =>
    read(QueueService.method.getMessage, { queue, id: glimpse.id }, signal).catch(absentOn("MESSAGE_NOT_FOUND"));
  openLoaded(
    title,
    async (signal) => (glimpse.body.length < glimpse.size && (await whole(signal))?.message?.body) || glimpse.body,
    (body) => <MessageDialog {...{ title, queue, glimpse, body }} />,
  );
}

function MessageDialog({ title, queue, glimpse, body }: { title: string; queue: string; glimpse: Glimpse; body: Uint8Array }) {
  const { id, deadFrom, reason } = glimpse;
  const attributes = Object.entries(glimpse.attributes).sort();
  return (
    <Dialog title={title} onClose={useClose()} closeButton>
      {reason !== "" && (
        <Notice tone="warn">
          <bdi class="queue-reason">{reason}</bdi>
        </Notice>
      )}
      <Facts
        of={{
          Sent: <When at={glimpse.sentAt} />,
          Due: glimpse.dueAt && <When at={glimpse.dueAt} />,
          From: deadFrom && <Name of={deadFrom} />,
          Deliveries: count(deadFrom ? glimpse.deadDeliveries : glimpse.deliveries - 1),
          Group: glimpse.group && <Name of={glimpse.group} />,
          Priority: glimpse.priority > 0 && glimpse.priority,
          Attributes:
            attributes.length > 0 &&
            attributes.map(([name, value]) => (
              <div key={name} class="mono">
                <Name of={name} />: <Name of={value} max={200} />
              </div>
            )),
        }}
      />
      {body.length < glimpse.size && (
        <Notice tone="warn">The message has left the queue. Only the start of its {size(glimpse.size)} is shown.</Notice>
      )}
      <Value of={body} name={`message-${id}`} />
      <Command text={command("queue get", [queue, String(id)])} />
    </Dialog>
  );
}
