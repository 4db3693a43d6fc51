import { create } from "@bufbuild/protobuf";
import { json } from "./bytes.js";
import { FlotillaError } from "./errors.js";
import { MessageSchema } from "./gen/flotilla/v1/queue_pb.js";
import { Message, type MessageOptions, type NewMessage, testReceipt } from "./message.js";
import { permanent } from "./permanent.js";
import type { Queue } from "./queue.js";
import { type Schema, validated } from "./schema.js";

/** The attribute of a message that names its kind. Programs in other languages may send jobs, too. */
const kindAttribute = "kind";

/**
 * A kind of jobs, and what they are to be done with. Write it once, for those who send them and those who do them:
 *
 * ```ts
 * const welcome = jobKind("welcome", z.object({ address: z.string() }));
 * ```
 */
export interface JobKind<Input, Args> {
  /** Names the kind. It must stay as it is while there are such jobs. */
  readonly kind: string;
  /** Checks and types the arguments, where jobs are sent and where they are done. */
  readonly schema: Schema<Args, Input>;
}

/** Makes a kind of jobs, whose arguments are checked by zod, valibot or another library of the Standard Schema. */
export function jobKind<Args, Input = Args>(kind: string, schema: Schema<Args, Input>): JobKind<Input, Args> {
  return { kind, schema };
}

/** Makes a job as a message, for `Queue.sendAll` and transactions: its arguments as JSON, and its kind in the attribute `kind`. */
export async function newJob<Input, Args>(
  { kind, schema }: JobKind<Input, Args>,
  args: Input,
  options: MessageOptions = {},
): Promise<NewMessage> {
  const body = json(args);
  await validated(schema, JSON.parse(body), `a job of the kind ${JSON.stringify(kind)} cannot be sent`);
  return { ...options, body, attributes: { ...options.attributes, [kindAttribute]: kind } };
}

/** A job that was received. */
export interface Job<Args> {
  /** Its arguments, as the schema has them. */
  readonly args: Args;
  /** The message that it came with. */
  readonly message: Message;
}

type Handler = (message: Message, signal: AbortSignal) => Promise<void>;

/**
 * Jobs knows how jobs are done, by their kinds:
 *
 * ```ts
 * const jobs = new Jobs().handleJob(welcome, async ({ args }) => mail(args.address));
 * await client.queue("mails").consume(jobs.handle, { signal });
 * ```
 */
export class Jobs {
  readonly #handlers = new Map<string, Handler>();

  /** Has a function do all jobs of a kind, in the place of the one that did before. */
  handleJob<Input, Args>({ kind, schema }: JobKind<Input, Args>, act: (job: Job<Args>, signal: AbortSignal) => unknown): this {
    this.#handlers.set(kind, async (message, signal) => {
      const wrong = `the arguments of a job of the kind ${JSON.stringify(kind)} are not good`;
      const args = await read(schema, message, wrong).catch((error: unknown) => {
        throw permanent(error);
      });
      await act({ args, message }, signal);
    });
    return this;
  }

  /**
   * Does a job, as the function that `Queue.consume` calls. One of a kind that nobody handles fails, and comes again: a newer program may
   * know it. One whose arguments are not good is a dead letter at once.
   */
  readonly handle = async (message: Message, signal: AbortSignal): Promise<void> => {
    const kind = message.attributes[kindAttribute] ?? "";
    const handler = this.#handlers.get(kind);
    if (handler === undefined) {
      const known = [...this.#handlers.keys()].sort().join(", ");
      throw FlotillaError.of(`nobody handles jobs of the kind ${JSON.stringify(kind)}, but only ${known}`, { reason: "UNIMPLEMENTED" });
    }
    await handler(message, signal);
  };

  /**
   * Has a job done at once, as if it had been sent and received: for tests, without a server. It fails with what its function throws.
   * Acknowledging its message does nothing, also in a transaction, whose other steps take effect.
   *
   * ```ts
   * await jobs.do(welcome, { address: "ada@example.com" });
   * ```
   */
  async do<Input, Args>(kind: JobKind<Input, Args>, args: Input, signal = new AbortController().signal): Promise<void> {
    const { attributes = {} } = await newJob(kind, args);
    const body = new TextEncoder().encode(json(args));
    const message = create(MessageSchema, { id: 1n, body, attributes: { ...attributes }, deliveries: 1, receipt: testReceipt });
    await this.handle(new Message(nowhere, message), signal);
  }
}

async function read<Args>(schema: Schema<Args>, message: Message, wrong: string): Promise<Args> {
  return validated(schema, message.json(), wrong);
}

/** nowhere settles the messages of tests. */
const nowhere = {
  name: "test",
  namespace: "default",
  ack: async () => {},
  nack: async () => {},
  extendAll: async () => [undefined],
} as unknown as Queue;
