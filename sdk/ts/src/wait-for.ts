import { create, type DescMessage, type DescMethodUnary, type MessageInitShape, type MessageShape } from "@bufbuild/protobuf";
import { type Any, anyPack, anyUnpack, type Duration } from "@bufbuild/protobuf/wkt";
import { anySignal } from "./abort.js";
import type { CallOptions } from "./call.js";
import { type Connection, encoded } from "./connection.js";
import { fromCall } from "./errors.js";
import { CampaignResponseSchema } from "./gen/flotilla/v1/election_pb.js";
import { AcquireLockResponseSchema } from "./gen/flotilla/v1/lock_pb.js";
import type { OpenWait } from "./open-wait.js";
import { classifyFailure } from "./retry-loop.js";
import { after, equalJitter, msOf, pause } from "./time.js";

/** The maximum number of long polls. Each uses a connection or an HTTP/2 stream, and other calls need those too. */
const pollsMax = 64;
/** The other waits repeat a read at this total rate, but each at most twice per second. */
const readsPerSecond = 50;
const readEveryMinMs = 500;

/**
 * @internal Makes a call that waits for a condition, on the stream that all waits of the client share. The request's
 * `wait` is the duration of the long poll that replaces the stream if that is unavailable, and 0 makes an ordinary read.
 * The response may show that the condition is not met yet. After `limitMs`, the stream's wait ends with an empty response.
 * With `followed`, the stream's wait may stay open, and the next call returns its next response.
 */
export async function waitFor<I extends DescMessage, O extends DescMessage>(
  connection: Connection,
  method: DescMethodUnary<I, O>,
  input: MessageInitShape<I>,
  options: CallOptions,
  limitMs?: number,
  followed?: OpenWait,
): Promise<MessageShape<O>> {
  const waitMs = msOf((input as { wait?: Duration }).wait);
  const { sharedWaits: channel, waiting } = connection;
  const query = { ...input, wait: undefined };
  const packed = encoded(() => anyPack(method.input, create(method.input, query)));
  const read = async () => {
    if (channel === undefined) {
      return connection.unary(method, query, options);
    }
    const result = await connection.operate(
      { case: "call", value: packed },
      packed.value.length,
      options,
      false,
      input as { namespace: string },
    );
    return unpack(method, result.case === "call" ? result.value : undefined);
  };
  if (waitMs === 0) {
    return read();
  }
  const late = new AbortController();
  const timer = limitMs === undefined ? undefined : after(() => late.abort(), limitMs);
  const end = anySignal(connection.closed, options.signal, timer === undefined ? undefined : late.signal);
  try {
    if (channel?.works?.()) {
      try {
        const answer = await channel.wait(packed, end.signal, connection.traceparent(), followed);
        if (typeof answer === "object") {
          return unpack(method, answer);
        }
      } catch (failure) {
        if (late.signal.aborted) {
          return create(method.output);
        }
        // The read below reports a permanent error, retries during an outage, and finds a healthy node.
        const error = fromCall(failure);
        await pause((error.retryAfter ?? 0) + equalJitter(classifyFailure(error) === undefined ? 20 : readEveryMinMs), end.signal);
      }
    } else if (waiting.polls < pollsMax) {
      waiting.polls++;
      return await connection.unary(method, input, options).finally(() => waiting.polls--);
    } else {
      const until = performance.now() + Math.min(waitMs, (++waiting.readers * 1000) / readsPerSecond);
      do {
        await pause(readEveryMinMs, end.signal);
      } while (performance.now() < until && !end.signal.aborted && !channel?.works?.());
      waiting.readers--;
    }
  } finally {
    clearTimeout(timer);
    end.leave();
  }
  return read();
}

/** @internal Decodes a response from a stream or a batch. */
export function unpack<O extends DescMessage>(method: DescMethodUnary<DescMessage, O>, packed: Any | undefined): MessageShape<O> {
  // On a stream and in a batch, AwaitLock and AwaitLeadership return the responses of AcquireLock and Campaign.
  const claim = packed && (anyUnpack(packed, AcquireLockResponseSchema) ?? anyUnpack(packed, CampaignResponseSchema));
  const response = claim
    ? create(method.output, { waiting: claim.waiting } as object as MessageInitShape<O>)
    : packed && anyUnpack(packed, method.output);
  if (response === undefined) {
    throw new Error(`the server returned an unexpected response to ${method.name}`);
  }
  return response;
}
