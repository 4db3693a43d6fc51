import { QueueService } from "#sdk/gen/flotilla/v1/queue_pb.js";
import { namespace } from "../../access.js";
import { count, size } from "../../format.js";
import { usePoll } from "../../poll.js";
import { api } from "../../session.js";
import { Command, command } from "../../ui/command.js";
import { Dialog } from "../../ui/dialog.js";
import { Facts, Loaded, Notice } from "../../ui/page.js";
import { Value } from "../../ui/value.js";
import { Name, When } from "../../ui/values.js";
import type { Glimpse } from "./peek.js";

/** MessageDialog shows a complete message. Bodies are immutable, so the full body is fetched only once. */
export function MessageDialog({ queue, glimpse, onClose }: { queue: string; glimpse: Glimpse; onClose: () => void }) {
  const { id, deadFrom, reason } = glimpse;
  const body = usePoll<Uint8Array>(
    async (signal, last) => {
      if (last !== undefined || glimpse.body.length === glimpse.size) {
        return last ?? glimpse.body;
      }
      const { message } = await api.unary(QueueService.method.getMessage, { namespace: namespace.value, queue, id }, { signal });
      return message?.body ?? glimpse.body;
    },
    [id],
    { everyMs: Number.POSITIVE_INFINITY },
  );
  const attributes = Object.entries(glimpse.attributes).sort();
  return (
    <Dialog title={`${deadFrom ? "Dead letter" : "Message"} ${id}`} onClose={onClose}>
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
      <Loaded of={body}>
        {(bytes) => (
          <>
            {bytes.length < glimpse.size && (
              <Notice tone="warn">The message has left the queue. Only the start of its {size(glimpse.size)} is shown.</Notice>
            )}
            <Value of={bytes} name={`message-${id}`} />
          </>
        )}
      </Loaded>
      <Command text={command("queue get", [queue, String(id)])} />
      <div class="row end dialog-foot">
        <button type="button" onClick={onClose}>
          Close
        </button>
      </div>
    </Dialog>
  );
}
