import { create } from "@bufbuild/protobuf";
import { encode } from "./bytes.js";
import { FlotillaError } from "./errors.js";
import { MessageSchema } from "./gen/flotilla/v1/queue_pb.js";
import { Message, type MessageOptions, type NewMessage, type SourceQueue, testReceipt } from "./message.js";
import { permanent } from "./permanent.js";
import type { PushedMessage } from "./push-verify.js";
import { randomHex } from "./random.js";
import { encodeTyped, type Schema, validated } from "./schema.js";

/** The message attribute that holds the job's kind. Producers in other languages use it too. */
const kindAttribute = "kind";

/**
 * A kind of job and the schema of its arguments. Define it once, and share it between producers and workers:
 *
 * ```ts
 * const welcome = jobKind("welcome", z.object({ address: z.string() }));
 * ```
 */
export interface JobKind<Input, Args> {
  /** The name of the kind. Do not change it while jobs of this kind are queued. */
  readonly kind: string;
  /** Validates and types the arguments, both when a job is sent and when it is handled. */
  readonly schema: Schema<Args, Input>;
}

/** A kind of job whose handler returns a result. See `Queue.jobResult`. */
export interface JobKindWithResult<Input, Args, Returned, Result> extends JobKind<Input, Args> {
  /** Validates and types the result, both when the handler returns it and when it is read. */
  readonly resultSchema: Schema<Result, Returned>;
}

/** Defines a kind of job. Its arguments are validated by Zod, Valibot or another Standard Schema library. */
export function jobKind<Args, Input = Args>(kind: string, schema: Schema<Args, Input>): JobKind<Input, Args>;
/** Defines a kind of job with a result. The value that its handler returns is stored as JSON. */
export function jobKind<Args, Result, Input = Args, Returned = Result>(
  kind: string,
  schema: Schema<Args, Input>,
  resultSchema: Schema<Result, Returned>,
): JobKindWithResult<Input, Args, Returned, Result>;
export function jobKind(kind: string, schema: Schema<unknown>, resultSchema?: Schema<unknown>): JobKind<unknown, unknown> {
  return { kind, schema, ...(resultSchema && { resultSchema }) };
}

/**
 * Builds a job's message for `Queue.sendAll` or a transaction. The body is the arguments as JSON, and the `kind`
 * attribute is the kind.
 */
export async function newJob<Input, Args>(
  { kind, schema }: JobKind<Input, Args>,
  args: Input,
  options: MessageOptions = {},
): Promise<NewMessage> {
  const { text: body } = await encodeTyped(schema, args, `cannot send a job of kind ${JSON.stringify(kind)}`);
  return { ...options, body, attributes: { ...options.attributes, [kindAttribute]: kind } };
}

/** A received job. */
export interface Job<Args, M extends Message = Message> {
  /** The arguments, as parsed by the schema. */
  readonly args: Args;
  /** The message that contains the job. */
  readonly message: M;
}

/**
 * Dispatches jobs to handlers by kind:
 *
 * ```ts
 * const jobs = new Jobs().handleJob(welcome, async ({ args }) => mail(args.address));
 * await client.queue("mails").consume(jobs.handle, { signal });
 * ```
 */
export class Jobs<M extends Message = Message> {
  readonly #handlers = new Map<string, (message: M, signal: AbortSignal) => Promise<unknown>>();

  /**
   * Registers the handler for a kind of job, replacing any previous handler. Its return value is stored only if the
   * kind has a result schema. An invalid or oversized result sends the job to the dead-letter queue.
   */
  handleJob<Input, Args, Returned = unknown>(
    definition: JobKind<Input, Args> | JobKindWithResult<Input, Args, Returned, unknown>,
    handler: (job: Job<Args, M>, signal: AbortSignal) => NoInfer<Returned> | Promise<NoInfer<Returned>>,
  ): this {
    const { kind, schema } = definition;
    this.#handlers.set(kind, async (message, signal) => {
      const context = `invalid arguments for a job of kind ${JSON.stringify(kind)}`;
      const args = await read(schema, message, context).catch((error: unknown) => {
        throw permanent(error);
      });
      const returned = await handler({ args, message }, signal);
      if (!("resultSchema" in definition)) {
        return returned;
      }
      message.setResult(await encodeResult(kind, definition.resultSchema, returned));
      return undefined;
    });
    return this;
  }

  /**
   * The handler to pass to `Queue.consume`. A job of an unknown kind fails and is retried, because a newer worker
   * may support it. A job with invalid arguments goes to the dead-letter queue immediately.
   */
  readonly handle = async (message: M, signal: AbortSignal): Promise<void> => {
    const kind = message.attributes[kindAttribute] ?? "";
    const handler = this.#handlers.get(kind);
    if (handler === undefined) {
      const known = [...this.#handlers.keys()].sort().join(", ");
      throw FlotillaError.of(`no handler for job kind ${JSON.stringify(kind)} (registered kinds: ${known})`, { reason: "UNIMPLEMENTED" });
    }
    return handler(message, signal) as Promise<void>; // a push handler checks the result for a failed response
  };

  /**
   * Runs a job immediately, without a server, for tests. It throws any error from the handler. Acknowledging the
   * job's message does nothing. This also applies in a transaction, whose other steps still take effect.
   *
   * ```ts
   * await jobs.do(welcome, { address: "ada@example.com" });
   * ```
   */
  async do<Input, Args>(kind: JobKind<Input, Args>, args: Input, signal = new AbortController().signal): Promise<void> {
    const { attributes = {}, body: text } = await newJob(kind, args);
    const body = encode(text);
    const message = create(MessageSchema, { id: 1n, body, attributes: { ...attributes }, deliveries: 1, receipt: testReceipt });
    await this.handle(this.asDelivered(new Message(stubQueue, message)), signal);
  }

  /** @internal Completes a message that `do` has created. */
  protected asDelivered(message: Message): M {
    return message as M;
  }
}

/** Like `Jobs`, for a push handler only. Its jobs always have `message.push`, such as the ID that detects duplicates. */
export class PushJobs extends Jobs<PushedMessage> {
  /** @internal */
  protected override asDelivered(message: Message): PushedMessage {
    return Object.assign(message, { push: { id: `msg_${randomHex(16)}`, schedule: undefined, dueAt: undefined, test: false } });
  }
}

async function encodeResult(kind: string, schema: Schema<unknown>, result: unknown): Promise<string> {
  try {
    return (await encodeTyped(schema, result, `invalid result of a job of kind ${JSON.stringify(kind)}`)).text;
  } catch (error) {
    throw permanent(error);
  }
}

async function read<Args>(schema: Schema<Args>, message: Message, context: string): Promise<Args> {
  return validated(schema, message.json(), context);
}

/** The stub queue for messages created by `Jobs.do`. */
const stubQueue: SourceQueue = {
  name: "test",
  namespace: "default",
  ack: async () => {},
  nack: async () => {},
  extendAll: async () => [undefined],
};
