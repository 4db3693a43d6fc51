import { randomHex } from "./random.js";

/**
 * How many request IDs in each second are not marked as generated. A shard keeps their responses for ten minutes,
 * however busy it is. It keeps less about the others, which is what lets it take writes at full speed.
 */
const plainPerSecond = 8;

/**
 * @internal Returns a generator of request IDs. The IDs of one second form a group. Once a shard has discarded the
 * response to one of them, it rejects the ones that it does not know, so that a late retry is never applied again.
 */
export function requestIds(): () => string {
  const prefix = randomHex(12); // makes the IDs unique across clients
  let [count, first, second] = [0, 0, -1];
  return () => {
    const now = Math.floor(Date.now() / 1000);
    count++;
    if (now !== second) {
      [first, second] = [count, now];
    }
    const number = count.toString(36);
    return count < first + plainPerSecond ? `${prefix}.${number}` : `sdk~${prefix}${first.toString(36)}~${number}`;
  };
}
