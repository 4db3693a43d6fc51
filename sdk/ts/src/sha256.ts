/** The first 32 bits of the fractions of the cube roots of the first 64 primes, and of the square roots of the first 8. */
const { rounds, start } = constants();

/** Computes a SHA-256 hash. `crypto.subtle` is unavailable on pages without TLS. */
export function sha256(bytes: Uint8Array): DataView {
  const blocks = new DataView(new ArrayBuffer(((bytes.length + 72) >> 6) << 6));
  new Uint8Array(blocks.buffer).set(bytes);
  blocks.setUint8(bytes.length, 0x80);
  blocks.setBigUint64(blocks.byteLength - 8, BigInt(bytes.length) * 8n);
  const sum = Uint32Array.from(start);
  const words = new Uint32Array(64);
  const word = (i: number) => words[i] ?? 0;
  for (let at = 0; at < blocks.byteLength; at += 64) {
    for (let i = 0; i < 64; i++) {
      words[i] =
        i < 16 ? blocks.getUint32(at + 4 * i) : word(i - 16) + mixed(word(i - 15), 7, 18, 3) + word(i - 7) + mixed(word(i - 2), 17, 19, 10);
    }
    let [a = 0, b = 0, c = 0, d = 0, e = 0, f = 0, g = 0, h = 0] = sum;
    for (let i = 0; i < 64; i++) {
      const first = h + (rotateRight(e, 6) ^ rotateRight(e, 11) ^ rotateRight(e, 25)) + ((e & f) ^ (~e & g)) + (rounds[i] ?? 0) + word(i);
      const second = (rotateRight(a, 2) ^ rotateRight(a, 13) ^ rotateRight(a, 22)) + ((a & b) ^ (a & c) ^ (b & c));
      [a, b, c, d, e, f, g, h] = [(first + second) | 0, a, b, c, (d + first) | 0, e, f, g];
    }
    [a, b, c, d, e, f, g, h].forEach((value, i) => {
      sum[i] = (sum[i] ?? 0) + value;
    });
  }
  const result = new DataView(new ArrayBuffer(32));
  sum.forEach((value, i) => {
    result.setUint32(4 * i, value);
  });
  return result;
}

function rotateRight(value: number, by: number): number {
  return (value >>> by) | (value << (32 - by));
}

function mixed(value: number, first: number, second: number, shifted: number): number {
  return rotateRight(value, first) ^ rotateRight(value, second) ^ (value >>> shifted);
}

function constants() {
  const primes: number[] = [];
  for (let next = 2; primes.length < 64; next++) {
    if (primes.every((prime) => next % prime !== 0)) {
      primes.push(next);
    }
  }
  const fraction = (root: number) => (root % 1) * 2 ** 32;
  return {
    rounds: Uint32Array.from(primes, (prime) => fraction(Math.cbrt(prime))),
    start: primes.slice(0, 8).map((prime) => fraction(Math.sqrt(prime))),
  };
}
