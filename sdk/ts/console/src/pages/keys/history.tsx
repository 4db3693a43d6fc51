import { useRef, useState } from "preact/hooks";
import type { Entry } from "#sdk/entry.js";
import { CompactedError } from "#sdk/errors.js";
import type { KV } from "#sdk/kv.js";
import { count } from "../../format.js";
import { never, usePoll } from "../../poll.js";
import { go, here, param } from "../../route.js";
import { Diff } from "../../ui/diff.js";
import { Card, Loaded } from "../../ui/page.js";

/** Versions load sequentially, because each lookup depends on the next newer version. */
const versionsAtOnce = 10;

/** History compares the two versions of a key given in the URL, or by default the two newest. */
export function History({ kv, newest }: { kv: KV; newest: Entry }) {
  const [from, to] = [revisionIn("from"), revisionIn("to")];
  const lastShown = useRef<Entry>(undefined);
  const compared = usePoll(
    async (signal) => {
      const after = to === undefined ? newest : await versionAt(kv, newest.keyBytes, to, signal);
      const previous = lastShown.current;
      lastShown.current = after;
      if (from === undefined && previous && after?.createRevision === previous.createRevision && after.version === previous.version + 1n) {
        return { before: previous, after };
      }
      const before = after && (await versionAt(kv, newest.keyBytes, from ?? after.revision - 1n, signal));
      return { before, after };
    },
    [from, to ?? newest],
    { everyMs: never, keep: true },
  );
  const { before, after } = compared.value ?? {};
  // The list is not refreshed when the key changes, so that rows do not move under the pointer.
  const [listed, setListed] = useState({ upTo: newest, length: versionsAtOnce });
  const { value: found } = usePoll((signal) => versionsOf(kv, listed.upTo, listed.length, signal), [listed], {
    everyMs: never,
    keep: true,
  });
  const versions = new Map(
    [newest, after, before, ...(found?.versions ?? [])].flatMap((entry) => (entry ? [[entry.revision, entry]] : [])),
  );
  const choice = (label: string, name: "from" | "to", shown: Entry | undefined) => (
    <label class="row small">
      {label}
      <select
        value={String(shown?.revision ?? "")}
        onChange={({ currentTarget }) =>
          go(here({ from: before && `${before.revision}`, to: after && `${after.revision}`, [name]: currentTarget.value }))
        }
      >
        {[...versions.values()]
          .sort((a, b) => Number(b.revision - a.revision))
          .map(({ revision, version }) => (
            <option key={revision} value={String(revision)}>
              version {count(version)}, revision {count(revision)}
            </option>
          ))}
      </select>
    </label>
  );
  return (
    <Card title="Changes" tools={versions.size > 1 && [choice("From", "from", before), choice("to", "to", after)]}>
      <Loaded of={compared}>
        {() =>
          before && after ? <Diff before={before.value} after={after.value} /> : <p class="quiet">History does not go back that far.</p>
        }
      </Loaded>
      <div class="row small">
        {found?.ends === "compacted" && (
          <span class="quiet">Versions before {count(found.versions.at(-1)?.version ?? 0)} have been compacted.</span>
        )}
        {(found?.ends === undefined || listed.upTo !== newest) && (
          <button type="button" onClick={() => setListed({ upTo: newest, length: listed.length + versionsAtOnce })}>
            List more versions
          </button>
        )}
        {to !== undefined && <a href={here({ from: undefined, to: undefined })}>Follow the newest change</a>}
      </div>
    </Card>
  );
}

function revisionIn(name: string): bigint | undefined {
  return /^[1-9]\d{0,17}$/.test(param(name)) ? BigInt(param(name)) : undefined;
}

/** versionAt returns a key at a revision, or undefined if the key did not exist or the revision was compacted. */
async function versionAt(kv: KV, key: Uint8Array, revision: bigint, signal: AbortSignal, keysOnly = false): Promise<Entry | undefined> {
  try {
    return (await kv.range(key, { revision, keysOnly, signal }).next()).value ?? undefined;
  } catch (error) {
    if (error instanceof CompactedError) {
      return undefined;
    }
    throw error;
  }
}

async function versionsOf(
  kv: KV,
  newest: Entry,
  length: number,
  signal: AbortSignal,
): Promise<{ versions: Entry[]; ends?: "created" | "compacted" }> {
  const versions = [newest];
  for (let oldest = newest; oldest.version > 1n;) {
    if (versions.length === length) {
      return { versions };
    }
    const earlier = await versionAt(kv, newest.keyBytes, oldest.revision - 1n, signal, true);
    if (earlier === undefined) {
      return { versions, ends: "compacted" };
    }
    versions.push(earlier);
    oldest = earlier;
  }
  return { versions, ends: "created" };
}
