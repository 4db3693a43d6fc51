import { useEffect, useRef } from "preact/hooks";
import type { Entry } from "#sdk/entry.js";
import { KV } from "#sdk/kv.js";
import { may, namespace } from "../../access.js";
import { count } from "../../format.js";
import { pauseFor, usePoll } from "../../poll.js";
import { api } from "../../session.js";
import { spell } from "../../text.js";
import { Command, command } from "../../ui/command.js";
import { Card, Empty, Facts, Loaded, Notice } from "../../ui/page.js";
import { Value } from "../../ui/value.js";
import { Name } from "../../ui/values.js";
import { deleteKey } from "./actions.js";
import { draftFrom, draftOf, keeper } from "./drafts.js";
import { KeyEditor } from "./editor.js";
import { History } from "./history.js";
import { LeaseOfKey } from "./lease.js";
import { changeTtl, Remaining } from "./ttl.js";

interface Seen {
  /** The newest version seen, if any. */
  readonly entry: Entry | undefined;
  readonly deleted: boolean;
}

/** Up to this size, reading a value again costs less than a separate request for its revision. */
const smallValueBytes = 4096;

/** readKey returns a key's current version. It downloads a large value only if it differs from `known`. */
async function readKey(kv: KV, name: Uint8Array, known: Entry | undefined, signal: AbortSignal): Promise<Entry | undefined> {
  if (known !== undefined && known.value.length > smallValueBytes) {
    const { value: current } = await kv.range(name, { keysOnly: true, signal }).next();
    if (!current || current.revision === known.revision) {
      return current ? known : undefined;
    }
  }
  return kv.get(name, { signal });
}

export function KeyDetails({ name }: { name: Uint8Array }) {
  const kv = new KV(api, namespace.value);
  const seen = usePoll<Seen>(
    async (signal, last) => {
      const entry = await readKey(kv, name, last?.entry, signal);
      if (entry !== undefined) {
        return entry.revision === last?.entry?.revision ? last : { entry, deleted: false };
      }
      return last?.deleted ? last : { entry: last?.entry, deleted: true };
    },
    [],
    { everyMs: ({ entry }) => pauseFor(entry?.value.length ?? 0) },
  );
  const top = useRef<HTMLDivElement>(null);
  useEffect(() => {
    if (top.current !== null && top.current.getBoundingClientRect().left < 40) {
      top.current.scrollIntoView(); // on a phone, the details are below the tree
    }
  }, []);
  const { entry, deleted } = seen.value ?? {};
  const [current, draft] = [deleted ? undefined : entry, draftOf(spell(name))];
  const tools = current && !draft && may("write", name) && (
    <>
      <button type="button" class="destructive" onClick={() => deleteKey(current)}>
        Delete…
      </button>
      <button type="button" onClick={() => changeTtl(kv, current)}>
        {current.lease === undefined ? "Set TTL…" : "Change TTL…"}
      </button>
      <button type="button" class="primary" onClick={() => keeper(spell(name))(draftFrom(current))}>
        Edit
      </button>
    </>
  );
  return (
    <div class="page" ref={top}>
      <Card title={<Name of={name} max={200} />} tools={tools}>
        <Loaded of={seen}>
          {() =>
            draft ? (
              <KeyEditor name={name} draft={draft} current={current} />
            ) : entry === undefined ? (
              <Empty>There is no such key.</Empty>
            ) : (
              <>
                {deleted && <Notice tone="warn">This key has been deleted. Its last version is shown.</Notice>}
                <Facts
                  of={{
                    Version: count(entry.version),
                    Changed: `at revision ${count(entry.revision)}`,
                    Created: `at revision ${count(entry.createRevision)}`,
                    ...(!deleted && { Expires: entry.lease === undefined ? "never" : <Remaining kv={kv} entry={entry} /> }),
                  }}
                />
                {entry.lease !== undefined && !deleted && <LeaseOfKey lease={entry.lease} />}
                <Value of={entry.value} name={spell(name).replace(/.*\/(?=.)/, "")} />
                <Command text={command("kv get", [name])} />
              </>
            )
          }
        </Loaded>
      </Card>
      {!draft && entry !== undefined && entry.version > 1n && <History kv={kv} newest={entry} />}
    </div>
  );
}
