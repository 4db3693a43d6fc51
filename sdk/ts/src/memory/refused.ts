import { create } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { ErrorInfoSchema, type Error as ErrorMessage, ErrorSchema, Reason } from "../gen/flotilla/v1/error_pb.js";

/** A rejected request, which changed nothing. */
export class Refused extends Error {
  readonly reason: Exclude<keyof typeof Reason, "UNSPECIFIED">;
  readonly #metadata: Record<string, string>;

  constructor(reason: Exclude<keyof typeof Reason, "UNSPECIFIED">, message: string, metadata: Record<string, string> = {}) {
    super(message);
    this.reason = reason;
    this.#metadata = metadata;
  }

  /** Returns the error for one operation in a batch. */
  toMessage(): ErrorMessage {
    return create(ErrorSchema, { code: Code.FailedPrecondition, message: this.message, info: this.#info() });
  }

  /** Returns the error for a whole call. */
  toCall(): ConnectError {
    return new ConnectError(this.message, Code.FailedPrecondition, undefined, [{ desc: ErrorInfoSchema, value: this.#info() }]);
  }

  #info() {
    return create(ErrorInfoSchema, { reason: Reason[this.reason], domain: "flotilla", metadata: this.#metadata });
  }
}

export function invalid(field: string, message: string): Refused {
  return new Refused("INVALID_FIELD", `${field}: ${message}`, { field });
}

/** Rejects a feature that only a real server supports. */
export function missing(what: string): Refused {
  return new Refused("UNIMPLEMENTED", `the in-memory client does not support ${what}: start a DevNode instead`);
}

/** Rejects a size above a limit. */
export function checkSize(limit: string, size: number, max: number): void {
  if (size > max) {
    throw new Refused("TOO_LARGE", `${size} is more than the limit ${limit} of ${max}`, { limit, value: String(size), max: String(max) });
  }
}

/** Rejects a name that is empty or longer than `max` bytes. */
export function checkName(field: string, name: string, max: number): void {
  const size = new TextEncoder().encode(name).length;
  if (size === 0 || size > max) {
    throw invalid(field, `must have 1 to ${max} bytes`);
  }
}
