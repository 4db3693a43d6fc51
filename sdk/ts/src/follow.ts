import type { Duration } from "@bufbuild/protobuf/wkt";
import type { CallOptions } from "./call.js";
import type { Connection } from "./connection.js";
import { either } from "./ending.js";
import { durationOf } from "./time.js";

/** The duration of one long poll. */
const newsMs = 15_000;
/** The timeout after which the response to a long poll is considered lost. */
const lostMs = 20_000;

/**
 * Long-polls a state and yields each change, across outages, until the signal aborts or the loop exits. A slow
 * reader skips intermediate states. `poll` asks the server to wait for the given duration, and returns undefined if
 * nothing changed.
 */
export async function* follow<T>(
  connection: Connection,
  signal: AbortSignal | undefined,
  ask: (options: CallOptions, wait: Duration) => Promise<T | undefined>,
  lasting = connection.lasting(),
): AsyncGenerator<T, void, undefined> {
  const left = new AbortController();
  const ending = either(connection.closed, left.signal, signal);
  const end = ending.signal;
  try {
    while (!end.aborted) {
      let state: T | undefined;
      try {
        state = await ask({ signal: end, timeoutMs: lostMs }, durationOf(lasting.refused ? 0 : newsMs));
        lasting.works();
      } catch (failure) {
        if (end.aborted) {
          break;
        }
        await lasting.outlast(failure, end);
      }
      if (state !== undefined) {
        yield state;
      }
    }
  } finally {
    left.abort();
    ending.leave();
    lasting.ends();
  }
  if (connection.closed.aborted) {
    throw connection.closed.reason;
  }
}
