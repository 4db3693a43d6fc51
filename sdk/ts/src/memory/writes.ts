import type { AddRequest, KeyRange, PutRequest, TxnOperation } from "../gen/flotilla/v1/kv_pb.js";
import { ordered } from "./names.js";
import { Refused } from "./refused.js";

/** Writes holds the possible writes of a list of operations, across all branches of nested transactions. */
interface Writes {
  readonly puts: string[];
  readonly deletes: ((key: string) => boolean)[];
}

/** checkWrites rejects operations that put a key twice, or both put and delete it. */
export function checkWrites(operations: readonly TxnOperation[]): Writes {
  const all: Writes = { puts: [], deletes: [] };
  const meet = (one: Writes, other: Writes) => one.puts.some((key) => other.deletes.some((deletes) => deletes(key)));
  for (const { operation } of operations) {
    const one = writesOf(operation);
    if (one.puts.some((key) => all.puts.includes(key)) || meet(one, all) || meet(all, one)) {
      throw new Refused("DUPLICATE_KEY", "the transaction writes a key twice: write each key once, with its last value");
    }
    all.puts.push(...one.puts);
    all.deletes.push(...one.deletes);
  }
  return all;
}

/** Returns the key of a write, which is in `ttlKey` if the write has a TTL. */
export function keyOf({ key, ttlKey, ttl }: PutRequest | AddRequest): Uint8Array {
  return ttl !== undefined && key.length === 0 ? ttlKey : key;
}

function writesOf(operation: TxnOperation["operation"]): Writes {
  switch (operation.case) {
    case "add":
    case "put":
      return { puts: [ordered(keyOf(operation.value))], deletes: [] };
    case "delete": {
      const { target } = operation.value;
      const deletes = target.case === "key" ? (key: string) => key === ordered(target.value) : (key: string) => inRange(key, target.value);
      return { puts: [], deletes: [deletes] };
    }
    case "txn": {
      const [success, failure] = [checkWrites(operation.value.success), checkWrites(operation.value.failure)];
      return { puts: [...success.puts, ...failure.puts], deletes: [...success.deletes, ...failure.deletes] };
    }
    default:
      return { puts: [], deletes: [] };
  }
}

/** inRange reports whether a key satisfies all bounds that are set. */
export function inRange(key: string, range: KeyRange | undefined): boolean {
  const { prefix = "", start = "", end = "" } = range ?? {};
  return key.startsWith(ordered(prefix)) && key >= ordered(start) && (end.length === 0 || key < ordered(end));
}
