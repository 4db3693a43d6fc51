// Redriving each dead letter to its own source queue requires `queue-send` on all queues. Narrower API keys must name the target queue.
import { FlotillaError } from "#sdk/errors.js";
import { QueueService } from "#sdk/gen/flotilla/v1/queue_pb.js";
import { may, namespace } from "../../access.js";
import { counted } from "../../format.js";
import { api } from "../../session.js";
import { ask } from "../../ui/act.js";
import { changeCommand } from "../../ui/command.js";
import { Name } from "../../ui/values.js";
import { type Glimpse, outdatePeeks } from "./peek.js";

/** The most messages that the server moves in one call. */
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
      title: `Redrive dead letter ${id}?`,
      body: (
        <p>
          It moves to <Name of={deadFrom} /> for redelivery, and its delivery count is reset.
        </p>
      ),
      verb: "Redrive",
      command: changeCommand("queue redrive", [queue], { message: String(id), to: request.to || undefined }),
      run: async (requestId) => {
        try {
          await api.unary(QueueService.method.redriveMessage, { ...request, requestId });
        } catch (error) {
          const gone = error instanceof FlotillaError && error.reason === "MESSAGE_NOT_FOUND";
          throw gone ? new Error("The message has already been redriven or deleted.") : error;
        } finally {
          outdatePeeks();
        }
        return `Dead letter ${id} was redriven.`;
      },
    });
  return (
    <button type="button" class="compact" aria-label={`Redrive ${id}`} onClick={question}>
      Redrive
    </button>
  );
}

export function SendSelectedBack({ queue, letters, onDone }: { queue: string; letters: readonly Glimpse[]; onDone: () => void }) {
  const requests = letters.map(({ id, deadFrom }) => ({ namespace: namespace.value, queue, id, to: may("queue-send") ? "" : deadFrom }));
  const commandFor = (to: string) =>
    changeCommand("queue redrive", [queue], {
      message: requests.flatMap((one) => (one.to === to ? one.id : [])).join(),
      to: to || undefined,
    });
  const run = async (requestId: string) => {
    let moved = 0;
    const said = () => `${counted(moved, "dead letter was", "dead letters were")} redriven.`;
    for (const [i, request] of requests.entries()) {
      try {
        await api.unary(QueueService.method.redriveMessage, { ...request, requestId: `${requestId}.${i}` });
        moved++;
      } catch (error) {
        if (!(error instanceof FlotillaError) || error.outcomeUnknown) {
          throw error;
        }
        if (error.reason !== "MESSAGE_NOT_FOUND") {
          throw new Error(`${said()} Message ${request.id} failed: ${error.message}`);
        }
      }
    }
    onDone();
    return moved < requests.length ? `${said()} ${requests.length - moved} had already left the queue.` : said();
  };
  const question = () =>
    ask({
      title: `Redrive ${counted(letters.length, "selected dead letter")}?`,
      body: <p>Each message returns to its source queue for redelivery. Its delivery count and failure reason are cleared.</p>,
      verb: "Redrive",
      command: [...new Set(requests.map(({ to }) => to))].map(commandFor).join("\n"),
      run: (requestId) => run(requestId).finally(outdatePeeks),
    });
  return (
    <button type="button" disabled={letters.length === 0} onClick={question}>
      Redrive selected ({letters.length})…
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
      title: `Redrive ${counted(total, "dead letter")}?`,
      body: (
        <p>
          {to === "" ? (
            <>
              Each message in <Name of={queue} /> returns to its source queue
            </>
          ) : (
            <>
              Each message in <Name of={queue} />, regardless of its source, moves to <Name of={to} />
            </>
          )}{" "}
          for redelivery. Failure reasons are cleared. This cannot be undone.
        </p>
      ),
      verb: "Redrive all",
      confirm: queue,
      command: changeCommand("queue redrive", [queue], { to: to || undefined }),
      run: (requestId) => redrive(request, Number(total), requestId).finally(outdatePeeks),
    });
  return (
    <button type="button" onClick={question}>
      Redrive all…
    </button>
  );
}

/**
 * redrive moves only as many dead letters as existed at the click, so that messages that fail again cannot cause an endless loop. Each
 * batch has its own request ID, so a retry replays the completed batches' responses and then continues.
 */
async function redrive(request: { namespace: string; queue: string; to: string }, total: number, id: string): Promise<string> {
  let moved = 0;
  const said = () => `${counted(moved, "dead letter was", "dead letters were")} redriven.`;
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
        return `${said()} The remaining messages have no source queue and were not moved.`;
      }
      throw new Error(`${said()} The rest failed: ${error.message}`);
    }
  }
  return said();
}
