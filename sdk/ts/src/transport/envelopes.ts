/** The flags and the length that precede each message of a Connect stream. */
const prefixBytes = 5;

/** One message of a stream. */
export interface Envelope {
  readonly flags: number;
  readonly data: Uint8Array;
}

/** Splits a byte stream into its messages. Each gets its own memory, so that a small value does not retain a socket's buffer. */
export class Envelopes {
  readonly #prefix = Buffer.alloc(prefixBytes);
  /** The message that is being read, once its prefix is complete. */
  #data: Uint8Array | undefined;
  #filled = 0;

  /** Returns the messages that a chunk completes. */
  add(chunk: Buffer): Envelope[] {
    const complete: Envelope[] = [];
    for (let at = 0; ; this.#filled = 0) {
      const target = this.#data ?? this.#prefix;
      const copied = chunk.copy(target, this.#filled, at);
      at += copied;
      this.#filled += copied;
      if (this.#filled < target.length) {
        return complete;
      }
      if (this.#data === undefined) {
        this.#data = new Uint8Array(this.#prefix.readUInt32BE(1));
      } else {
        complete.push({ flags: this.#prefix.readUInt8(0), data: this.#data });
        this.#data = undefined;
      }
    }
  }
}

/** Returns a message with its prefix. */
export function enveloped(data: Uint8Array): Buffer {
  const whole = Buffer.allocUnsafe(prefixBytes + data.length);
  whole.writeUInt8(0);
  whole.writeUInt32BE(data.length, 1);
  whole.set(data, prefixBytes);
  return whole;
}
