import type { Duration } from "@bufbuild/protobuf/wkt";
import { anySignal } from "./abort.js";
import type { CallOptions } from "./call.js";
import type { Connection } from "./connection.js";
import { durationOf } from "./time.js";

/** The duration of one long poll. */
const pollMs = 15_000;
/** The timeout after which the response to a long poll is considered lost. */
const pollTimeoutMs = 20_000;

/**
 * Long-polls a state and yields each change, across outages, until the signal aborts or the loop exits. A slow
 * reader skips intermediate states. `poll` asks the server to wait for the given duration, and returns undefined if
 * nothing changed.
 */
export async function* follow<T>(
  connection: Connection,
  signal: AbortSignal | undefined,
  poll: (options: CallOptions, wait: Duration) => Promise<T | undefined>,
  retryLoop = connection.retryLoop(),
): AsyncGenerator<T, void, undefined> {
  const left = new AbortController();
  const ending = anySignal(connection.closed, left.signal, signal);
  const end = ending.signal;
  try {
    while (!end.aborted) {
      let state: T | undefined;
      try {
        state = await poll({ signal: end, timeoutMs: pollTimeoutMs }, durationOf(retryLoop.rejected ? 0 : pollMs));
        retryLoop.succeeded();
      } catch (failure) {
        if (end.aborted) {
          break;
        }
        await retryLoop.backOff(failure, end);
      }
      if (state !== undefined) {
        yield state;
      }
    }
  } finally {
    left.abort();
    ending.leave();
    retryLoop.stop();
  }
  if (connection.closed.aborted) {
    throw connection.closed.reason;
  }
}
