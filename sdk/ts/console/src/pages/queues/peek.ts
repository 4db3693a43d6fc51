import { type Message, QueueService } from "#sdk/gen/flotilla/v1/queue_pb.js";
import { type Polled, read, refreshes, usePoll } from "../../poll.js";
import { param } from "../../route.js";

/** A Glimpse is a message with a truncated body. */
export type Glimpse = Message & { readonly size: number };

export interface Peeked {
  /** The messages of this page. */
  readonly messages: readonly Glimpse[];
  /** All messages that were read, which for one source can be more than a page. */
  readonly known: readonly Glimpse[];
  /** The offset of this page in the list. */
  readonly skip: number;
  /** True if the end of the queue was read. */
  readonly complete: boolean;
  readonly stamp: string | undefined;
  readonly at: number;
  readonly calls: number;
  readonly refreshes: number;
}

/** The largest offset that the server accepts. */
export const skipMax = 10_000;
const pageSize = 10;
/** The server ends a response at this many messages, or early after this many bytes of bodies. */
const [responseMax, responseBytes] = [100, 1 << 20];
const bodyBytesMax = 120;
/** The search for one source's messages stops after the first number of calls if it has filled the page, and always after the second. */
const [callsEnough, callsMax] = [20, 101];
/** The minimum refresh interval, so that the messages of a busy queue stay readable. Each call of a search adds `callMs`. */
const [restMs, callMs] = [3000, 250];
/** Some changes do not affect the statistics, such as one dead letter replacing another in a shared dead-letter queue. */
const staleMs = 15_000;

/**
 * usePeek fetches the page of messages selected by the URL parameter `pager`, and refetches it when `stamp` changes. It can list the
 * delayed messages instead, or only the dead letters of one source. The server does not index those, so they are searched here.
 */
export function usePeek(
  queue: string | undefined,
  pager: string,
  stamp: string | undefined,
  { delayed = false, source }: { delayed?: boolean; source?: string } = {},
): Polled<Peeked | undefined> {
  const skip = Math.min(skipMax, Math.max(0, Number.parseInt(param(pager), 10) || 0));
  return usePoll<Peeked | undefined>(
    async (signal, last, responded) => {
      const isFresh =
        last?.refreshes === refreshes && Date.now() - last.at < (last.stamp === stamp ? staleMs : restMs) + last.calls * callMs;
      if (queue === undefined || isFresh) {
        return last;
      }
      const asked = { skip, stamp, refreshes, at: Date.now() };
      const [first, limit] = source === undefined ? [0, pageSize] : [skip, responseMax];
      const request = { queue, skip: skip - first, limit, bodyBytesMax, delayed };
      const found = new Map<bigint, Glimpse>(); // positions can shift between calls
      for (let calls = 1; ; calls++) {
        const { messages, bodySizes } = await read(QueueService.method.peekMessages, request, signal);
        responded();
        for (const [i, message] of messages.entries()) {
          if (source === undefined || message.deadFrom === source) {
            found.set(message.id, { ...message, size: bodySizes[i] ?? message.body.length });
          }
        }
        request.skip += messages.length;
        const complete = messages.length < limit && bodySizes.reduce((sum, size) => sum + size, 0) < responseBytes;
        if (
          source === undefined ||
          complete ||
          request.skip > skipMax ||
          calls >= (found.size > skip + pageSize ? callsEnough : callsMax)
        ) {
          const known = [...found.values()];
          return { ...asked, calls, complete, known, messages: known.slice(first, first + pageSize) };
        }
      }
    },
    [queue, skip],
    { keep: true },
  );
}
