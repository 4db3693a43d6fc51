import { create } from "@bufbuild/protobuf";
import { base64Decode, base64Encode } from "@bufbuild/protobuf/wire";
import { timestampFromDate } from "@bufbuild/protobuf/wkt";
import { type Data, encode, parse } from "./bytes.js";
import { FlotillaError, invalid } from "./errors.js";
import { MessageSchema } from "./gen/flotilla/v1/queue_pb.js";
import { Message, type PushInfo } from "./message.js";

/** The largest difference between a request's timestamp and the local clock, which limits replays. */
const toleranceMs = 300_000;

/** The headers of a request, from `fetch`, Node or a Lambda event. */
export type PushHeaders = Pick<Headers, "get"> | Readonly<Record<string, string | readonly string[] | undefined>>;

/** A message that was delivered to a push target. */
export interface PushedMessage extends Message {
  /** The request that delivered the message. */
  readonly push: PushInfo;
}

interface Envelope {
  type: string;
  namespace: string;
  queue: string;
  message_id: string;
  body: string;
  encoding: string;
  attributes: Record<string, string>;
  attempt: number;
  receipt: string;
  sent_at: string;
  group?: string;
  priority?: number;
  schedule?: string;
  due_at?: string;
  dead_from?: string;
  reason?: string;
  tracked?: boolean;
}

/** Verifies requests to a push target. Most applications use `pushHandler` or `nodePushHandler` instead. */
export class PushVerifier {
  readonly #keys: Uint8Array<ArrayBuffer>[];

  /** Accepts requests that are signed with any of the secrets. Throws if a secret is missing or malformed. */
  constructor(secret: string | readonly string[] | undefined) {
    const [first, ...others] = [secret].flat();
    this.#keys = [first, ...others].map(keyOf);
  }

  /**
   * Returns the message in a request's raw body. Fails with `UNAUTHENTICATED` unless the request was signed within five
   * minutes of now. Do not process the message if `push.test` is set.
   */
  async verify(headers: PushHeaders, body: Data): Promise<PushedMessage> {
    if (typeof body !== "string" && !ArrayBuffer.isView(body)) {
      throw invalid("expected the raw body as a string or Uint8Array, because parsed JSON cannot be verified", "body");
    }
    const [id, timestamp] = [header(headers, "webhook-id"), header(headers, "webhook-timestamp")];
    if (id === "" || !/^\d+$/.test(timestamp)) {
      throw unverified("the webhook-id or webhook-timestamp header is missing or invalid");
    }
    if (Math.abs(Date.now() - 1000 * Number(timestamp)) > toleranceMs) {
      throw unverified("the timestamp differs from this machine's clock by more than five minutes");
    }
    const [prefix, bytes] = [encode(`${id}.${timestamp}.`), encode(body)];
    const signed = new Uint8Array(prefix.length + bytes.length);
    signed.set(prefix);
    signed.set(bytes, prefix.length);
    const signatures = header(headers, "webhook-signature").split(" ");
    for (const raw of this.#keys) {
      const key = await crypto.subtle.importKey("raw", raw, { name: "HMAC", hash: "SHA-256" }, false, ["sign"]);
      const expected = `v1,${base64Encode(new Uint8Array(await crypto.subtle.sign("HMAC", key, signed)))}`;
      if (signatures.some((signature) => equalInConstantTime(expected, signature))) {
        return messageOf(id, parse(bytes) as Envelope | null);
      }
    }
    throw unverified("check the signing secret, and that the body is unmodified");
  }
}

function keyOf(secret: string | undefined): Uint8Array<ArrayBuffer> {
  const encoded = secret?.trim().match(/^(?:whsec_)?([A-Za-z0-9+/]{32,}={0,2})$/)?.[1];
  if (encoded === undefined) {
    throw invalid("expected the target's signing secret, which starts with whsec_", "secret");
  }
  return base64Decode(encoded);
}

function header(headers: PushHeaders, name: string): string {
  const value =
    typeof headers.get === "function" ? headers.get(name) : Object.entries(headers).find(([key]) => key.toLowerCase() === name)?.[1];
  return [value].flat().join(" ");
}

function equalInConstantTime(expected: string, given: string): boolean {
  let difference = expected.length ^ given.length;
  for (let i = 0; i < expected.length; i++) {
    difference |= expected.charCodeAt(i) ^ given.charCodeAt(i);
  }
  return difference === 0;
}

function unverified(why: string): FlotillaError {
  return FlotillaError.of(`invalid push signature: ${why}`, { reason: "UNAUTHENTICATED" });
}

function messageOf(id: string, envelope: Envelope | null): PushedMessage {
  if (envelope?.type !== "message" && envelope?.type !== "test") {
    throw invalid("expected a Flotilla push envelope", "body");
  }
  const { namespace, attributes, receipt, schedule, group = "", priority = 0, reason = "" } = envelope;
  const message = create(MessageSchema, {
    id: BigInt(envelope.message_id),
    body: envelope.encoding === "base64" ? base64Decode(envelope.body) : encode(envelope.body),
    deliveries: envelope.attempt,
    sentAt: timestampFromDate(new Date(envelope.sent_at)),
    deadFrom: envelope.dead_from ?? "",
    tracked: envelope.tracked ?? false,
    attributes,
    receipt,
    group,
    priority,
    reason,
  });
  const queue = { name: envelope.queue, namespace, ack: requiresClient, nack: requiresClient, extendAll: requiresClient };
  const dueAt = envelope.due_at === undefined ? undefined : new Date(envelope.due_at);
  return Object.assign(new Message(queue, message), { push: { id, schedule, dueAt, test: envelope.type === "test" } });
}

async function requiresClient(): Promise<never> {
  throw invalid("the HTTP response settles a pushed message: return from the handler, or use a transaction or Queue.received");
}
