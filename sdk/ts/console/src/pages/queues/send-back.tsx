// Redriving each dead letter to its own source queue requires `queue-send` on all queues. Narrower API keys must name the target queue.
import { FlotillaError } from "#sdk/errors.js";
import { QueueService } from "#sdk/gen/flotilla/v1/queue_pb.js";
import { may } from "../../access.js";
import { counted } from "../../format.js";
import { absentOn } from "../../poll.js";
import { api } from "../../session.js";
import { ask } from "../../ui/act.js";
import { changeCommand } from "../../ui/command.js";
import { Name } from "../../ui/values.js";
import type { Glimpse } from "./peek.js";

/** The most messages that the server moves in one call. */
const batchMax = 1000;

export function maySendBack(queue: string, { deadFrom }: Glimpse): boolean {
  return deadFrom !== "" && deadFrom !== queue && may("queue-receive", queue) && may("queue-send", deadFrom);
}

export function SendBack({ queue, letter }: { queue: string; letter: Glimpse }) {
  return (
    maySendBack(queue, letter) && (
      <button type="button" class="compact" aria-label={`Redrive ${letter.id}`} onClick={() => sendBack(queue, [letter])}>
        Redrive
      </button>
    )
  );
}

export function sendBack(queue: string, letters: readonly Glimpse[]): void {
  const requests = letters.map(({ id, deadFrom }) => ({ queue, id, to: may("queue-send") ? "" : deadFrom }));
  const commandFor = (to: string) =>
    changeCommand("queue redrive", [queue], {
      message: requests.flatMap((one) => (one.to === to ? one.id : [])).join(),
      to: to || undefined,
    });
  const sources = [...new Set(letters.map(({ deadFrom }) => deadFrom))].join(", ");
  ask({
    title: letters.length === 1 ? `Redrive dead letter ${letters[0]?.id}?` : `Redrive ${counted(letters.length, "selected dead letter")}?`,
    body: (
      <p>
        Each message returns to its source queue, <Name of={sources} max={200} />, for redelivery. Its delivery count and failure reason are
        cleared.
      </p>
    ),
    verb: "Redrive",
    command: [...new Set(requests.map(({ to }) => to))].map(commandFor).join("\n"),
    run: async ({ namespace, requestId }) => {
      let moved = 0;
      for (const [i, request] of requests.entries()) {
        const call = api.unary(QueueService.method.redriveMessage, { namespace, ...request, requestId: `${requestId}.${i}` });
        moved += (await call.catch(absentOn("MESSAGE_NOT_FOUND")).catch(failAfter(moved))) ? 1 : 0;
      }
      return moved < requests.length ? `${said(moved)} ${requests.length - moved} had already left the queue.` : said(moved);
    },
  });
}

interface AllProps {
  readonly queue: string;
  /** If set, the dead letters of other queues stay where they are. */
  readonly source: string | undefined;
  /** The number of messages that were counted, and the most that there can be. They differ if counting has stopped early. */
  readonly total: bigint;
  readonly most: bigint;
}

export function SendAllBack({ queue, source, total, most }: AllProps) {
  if (!may("queue-send", source)) {
    return null;
  }
  const question = () => {
    // A retry continues here. The limit keeps messages that fail again from causing an endless loop.
    let [moved, batch, pageToken, more] = [0, 0, "", true];
    ask({
      title: `Redrive ${total < most ? "at least " : ""}${counted(total, "dead letter")}?`,
      body: (
        <p>
          Each message in <Name of={queue} />{" "}
          {source ? ["that came from ", <Name key="source" of={source} />, " returns there"] : "returns to its source queue"} for
          redelivery. {source && "The dead letters of other queues stay. "}Failure reasons are cleared. This cannot be undone.
        </p>
      ),
      verb: "Redrive all",
      confirm: queue,
      command: changeCommand("queue redrive", [queue], { source }),
      run: async ({ namespace, requestId }) => {
        for (; more && moved < most; batch++) {
          const limit = Math.min(batchMax, Number(most) - moved);
          const request = { namespace, queue, source: source ?? "", pageToken, limit, requestId: `${requestId}.${batch}` };
          const response = await api.unary(QueueService.method.redriveMessages, request).catch(failAfter(moved));
          [moved, pageToken, more] = [moved + response.moved, response.nextPageToken, response.more];
        }
        return said(moved);
      },
    });
  };
  return (
    <button type="button" onClick={question}>
      Redrive all…
    </button>
  );
}

const said = (moved: number) => `${counted(moved, "dead letter was", "dead letters were")} redriven.`;

/** failAfter returns a `catch` handler that adds the progress to an error. */
function failAfter(moved: number): (error: unknown) => never {
  return (error) => {
    const partial = moved > 0 && error instanceof FlotillaError && !error.outcomeUnknown;
    throw partial ? new Error(`${said(moved)} The rest failed: ${error.message}`) : error;
  };
}
