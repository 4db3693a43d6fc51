// Only the letters know where they come from, so leaving that to the server takes `queue-send` on all queues. Other keys name the queue.
import { FlotillaError } from "#sdk/errors.js";
import { QueueService } from "#sdk/gen/flotilla/v1/queue_pb.js";
import { may, namespace } from "../../access.js";
import { counted } from "../../format.js";
import { api } from "../../session.js";
import { ask } from "../../ui/act.js";
import { command } from "../../ui/command.js";
import { Name } from "../../ui/values.js";
import { type Glimpse, outdatePeeks } from "./peek.js";

/** The server moves no more in one call. */
const batchMax = 1000;

export function maySendBack(queue: string, { deadFrom }: Glimpse): boolean {
  return deadFrom !== "" && deadFrom !== queue && may("queue-receive", queue) && may("queue-send", deadFrom);
}

export function SendBack({ queue, letter }: { queue: string; letter: Glimpse }) {
  if (!maySendBack(queue, letter)) {
    return null;
  }
  const { id, deadFrom } = letter;
  const request = { namespace: namespace.value, queue, id, to: may("queue-send") ? "" : deadFrom };
  const question = () =>
    ask({
      title: `Send dead letter ${id} back?`,
      body: (
        <p>
          It goes to <Name of={deadFrom} /> and is delivered again, with its deliveries counted anew.
        </p>
      ),
      verb: "Send back",
      command: command("queue redrive", [queue], { message: String(id), to: request.to || undefined }),
      run: async (requestId) => {
        try {
          await api.unary(QueueService.method.redriveMessage, { ...request, requestId });
        } catch (error) {
          const gone = error instanceof FlotillaError && error.reason === "MESSAGE_NOT_FOUND";
          throw gone ? new Error("It is not there any more: somebody else has sent it back or removed it.") : error;
        } finally {
          outdatePeeks();
        }
        return `Dead letter ${id} was sent back.`;
      },
    });
  return (
    <button type="button" class="queue-act" aria-label={`Send back ${id}`} onClick={question}>
      Send back
    </button>
  );
}

export function SendAllBack({ queue, total, shown }: { queue: string; total: bigint; shown: readonly Glimpse[] }) {
  const to = may("queue-send") ? "" : (shown[0]?.deadFrom ?? "");
  if (!shown.some((letter) => maySendBack(queue, letter)) || (to !== "" && shown.some(({ deadFrom }) => deadFrom !== to))) {
    return null;
  }
  const request = { namespace: namespace.value, queue, to };
  const question = () =>
    ask({
      title: `Send ${counted(total, "dead letter")} back?`,
      body: (
        <p>
          {to === "" ? (
            <>
              Each letter in <Name of={queue} /> goes to the queue that it comes from
            </>
          ) : (
            <>
              Each letter in <Name of={queue} />, wherever it comes from, goes to <Name of={to} />
            </>
          )}{" "}
          and is delivered again. The reasons are dropped. This cannot be taken back.
        </p>
      ),
      verb: "Send all back",
      confirm: queue,
      command: command("queue redrive", [queue], { to: to || undefined }),
      run: (requestId) => redrive(request, Number(total), requestId).finally(outdatePeeks),
    });
  return (
    <button type="button" onClick={question}>
      Send all back…
    </button>
  );
}

/**
 * redrive moves as many letters as were counted at the click: those that fail again at once would keep it going for ever. Each batch
 * has an id of its own, so a second attempt gets the answers of the first, and goes on where that has ended.
 */
async function redrive(request: { namespace: string; queue: string; to: string }, total: number, id: string): Promise<string> {
  let moved = 0;
  const said = () => `${counted(moved, "dead letter was", "dead letters were")} sent back.`;
  for (let batch = 0, more = true; more && moved < total; batch++) {
    try {
      const limit = Math.min(batchMax, total - moved);
      const answer = await api.unary(QueueService.method.redriveMessages, { ...request, limit, requestId: `${id}.${batch}` });
      moved += answer.moved;
      more = answer.more;
    } catch (error) {
      if (!(error instanceof FlotillaError) || error.outcomeUnknown || moved === 0) {
        throw error;
      }
      if (error.reason === "INVALID_FIELD") {
        return `${said()} The other messages come from no other queue, and stay.`;
      }
      throw new Error(`${said()} The others were not: ${error.message}`);
    }
  }
  return said();
}
