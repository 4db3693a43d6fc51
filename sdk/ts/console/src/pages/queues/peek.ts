import { type Message, QueueService } from "#sdk/gen/flotilla/v1/queue_pb.js";
import { namespace } from "../../access.js";
import { type Polled, usePoll } from "../../poll.js";
import { param } from "../../route.js";
import { api } from "../../session.js";

/** A Glimpse is a message with a truncated body. */
export type Glimpse = Message & { readonly size: number };

export interface Peeked {
  readonly messages: readonly Glimpse[];
  /** The offset of this page in the queue. */
  readonly skip: number;
  /** True if the list ends here, although the queue counted more delayed messages when it was requested. */
  readonly endsShort: boolean;
  readonly stamp: string | undefined;
  readonly at: number;
  readonly changes: number;
}

/** The largest offset that the server accepts. */
export const skipMax = 10_000;
const pageSize = 10;
/** The server ends a page early after this many bytes of bodies. */
const pageBytes = 1 << 20;
const bodyBytesMax = 120;
/** The minimum refresh interval, so that the messages of a busy queue stay readable. */
const restMs = 3000;
/** Some changes do not affect the statistics, such as one dead letter replacing another in a shared dead-letter queue. */
const staleMs = 30_000;

let changes = 0;

/** outdatePeeks makes the next poll refetch the messages, even if the statistics are unchanged. */
export function outdatePeeks(): void {
  changes++;
}

/**
 * usePeek fetches the page of messages selected by the URL parameter `pager`, and refetches it when `stamp` changes. If a count of
 * `delayed` messages is given, it lists the delayed messages instead.
 */
export function usePeek(queue: string | undefined, pager: string, stamp: string | undefined, delayed = 0n): Polled<Peeked | undefined> {
  const skip = Math.min(skipMax, Math.max(0, Number.parseInt(param(pager), 10) || 0));
  return usePoll<Peeked | undefined>(
    async (signal, last) => {
      if (queue === undefined || (last?.changes === changes && Date.now() - last.at < (last.stamp === stamp ? staleMs : restMs))) {
        return last;
      }
      const asked = { skip, stamp, changes, at: Date.now() };
      const request = { namespace: namespace.value, queue, skip, limit: pageSize, bodyBytesMax, delayed: delayed > 0n };
      const { messages, bodySizes } = await api.unary(QueueService.method.peekMessages, request, { signal });
      const full = messages.length === pageSize || bodySizes.reduce((sum, size) => sum + size, 0) >= pageBytes;
      const endsShort = !full && skip + messages.length < delayed;
      return { ...asked, endsShort, messages: messages.map((message, i) => ({ ...message, size: bodySizes[i] ?? message.body.length })) };
    },
    [queue, skip],
    { keep: true },
  );
}
