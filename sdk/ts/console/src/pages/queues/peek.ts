import { type Message, QueueService } from "#sdk/gen/flotilla/v1/queue_pb.js";
import { namespace } from "../../access.js";
import { type Polled, usePoll } from "../../poll.js";
import { param } from "../../route.js";
import { api } from "../../session.js";

/** A Glimpse is a message with only the beginning of its body. */
export type Glimpse = Message & { readonly size: number };

export interface Peeked {
  readonly messages: readonly Glimpse[];
  /** How many messages come before these. */
  readonly skip: number;
  /** True if the list ends here, although the queue counted more delayed messages when it was requested. */
  readonly endsShort: boolean;
  readonly stamp: string | undefined;
  readonly at: number;
  readonly changes: number;
}

/** The server skips no more. */
export const skipMax = 10_000;
const pageSize = 10;
/** The server ends a page early after this many bytes of bodies. */
const pageBytes = 1 << 20;
const bodyBytesMax = 120;
/** The messages of a busy queue stand still for this long, so that they can be read. */
const restMs = 3000;
/** Some changes show in no figure, such as one letter for another in a queue that several share. */
const staleMs = 30_000;

let changes = 0;

/** outdatePeeks has the next poll fetch the messages again, whatever the figures say. */
export function outdatePeeks(): void {
  changes++;
}

/**
 * usePeek looks at the page of a queue that the parameter `pager` names, and again when `stamp` says that the queue has changed.
 * Given the count of `delayed` messages, it lists those instead.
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
