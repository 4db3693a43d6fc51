import { retryTag } from "./delay.js";

const tag = Symbol.for("@flotilla/client/permanent");

/**
 * Marks an error as not retryable. If a consumer's handler throws it, the message goes to the dead-letter queue
 * with the error as its reason. If a work group's handler throws it, `run` stops.
 *
 * ```ts
 * throw permanent(new Error("there is no such address"));
 * ```
 */
export function permanent(error: unknown): Error {
  const marked = error instanceof Error && Object.isExtensible(error) ? error : new Error(String(error), { cause: error });
  return Object.defineProperty(marked, tag, { value: true });
}

/** @internal Reports whether an error is marked, or wraps a marked error as its cause or in an `AggregateError`. */
export function isPermanent(error: unknown, depth = 8): boolean {
  if (typeof error !== "object" || error === null || depth === 0) {
    return false;
  }
  const { cause, errors } = error as { cause?: unknown; errors?: unknown };
  const wrapped = error instanceof AggregateError && Array.isArray(errors) ? errors : [];
  return tag in error || (!(retryTag in error) && [cause, ...wrapped].some((inner) => isPermanent(inner, depth - 1)));
}
