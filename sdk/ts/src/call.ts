import type { DescMessage, DescMethodUnary, MessageInitShape, MessageShape } from "@bufbuild/protobuf";
import type { Transport } from "@connectrpc/connect";

/** Options for every call. */
export interface CallOptions {
  /** Cancels the call, which then rejects with the signal's reason. A write may still have been applied. */
  readonly signal?: AbortSignal;
  /**
   * The timeout in milliseconds, including retries. Default: the client's timeout. A write with an unknown outcome
   * is retried for at most nine minutes, because the server remembers request IDs for ten.
   */
  readonly timeoutMs?: number;
  /** @internal Lets an unbatched cleanup call run although the client is closed. */
  readonly afterClose?: boolean;
}

/** The part of a connection that its own components use to reach the server. */
export interface Caller {
  readonly transport: Transport;
  /** Aborts when the client is closed. */
  readonly closed: AbortSignal;
  unary<I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>,
    input: MessageInitShape<I>,
    options?: CallOptions,
  ): Promise<MessageShape<O>>;
}
