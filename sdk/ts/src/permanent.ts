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

/** @internal */
export function isPermanent(error: unknown): boolean {
  return typeof error === "object" && error !== null && tag in error;
}
