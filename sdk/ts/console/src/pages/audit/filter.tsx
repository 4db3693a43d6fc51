import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { useSignal } from "@preact/signals";
import { useLayoutEffect } from "preact/hooks";
import { go, href, param } from "../../route.js";
import { identity } from "../../session.js";
import type { Authors } from "../../ui/author.js";
import { bound, Fields, SelectField, TextField } from "../../ui/form.js";

/** The periods, keyed by their value in the URL and in `--since`. */
const periods = [
  { since: "", label: "All time", days: 0 },
  { since: "24h", label: "Last 24 hours", days: 1 },
  { since: "7d", label: "Last 7 days", days: 7 },
  { since: "30d", label: "Last 30 days", days: 30 },
  { since: "90d", label: "Last 90 days", days: 90 },
] as const;

const periodOf = (since: string) => periods.find((period) => period.since === since) ?? periods[0];

/** The fields are named like the CLI's flags. An empty field matches everything. */
export type Filter = Readonly<Record<"since" | "actor" | "action" | "subject", string>>;

export function shownFilter(): Filter {
  return { since: periodOf(param("since")).since, actor: param("actor"), action: param("action"), subject: param("subject") };
}

export function isSet(filter: Filter): boolean {
  return Object.values(filter).some(Boolean);
}

export function requestOf({ since, actor, action, subject }: Filter) {
  const { days } = periodOf(since);
  return { actor, subject, act: action, ...(days > 0 && { startTime: timestampFromMs(Date.now() - days * 86_400_000) }) };
}

/** actorOf turns what the log shows for an actor, such as a person's name or a key's ID or description, into the server's name for it. */
function actorOf(text: string, authors: Authors): string {
  if (/^$|^flotilla$|^(operator|key|issuer|user|node):|@|^[\d.]{7,}$|^[\da-f.]*:[\da-f.]*:[\da-f.:]*$/.test(text)) {
    return text; // the server accepts this form as is
  }
  const [, shownId] = text.match(/^(?:(?:API )?key )?([a-z2-7]{16})$/) ?? [];
  const [described, ...others] = [...(authors ?? [])].filter(([, description]) => description === text);
  const id = shownId ?? (others.length === 0 ? described?.[0] : undefined);
  return id === undefined ? `user:${identity.value?.name}/${text}` : `key:${identity.value?.name}/${id}`;
}

export function FilterForm({ shown, authors }: { shown: Filter; authors: Authors }) {
  const draft = useSignal(shown);
  useLayoutEffect(() => {
    draft.value = shown;
  }, Object.values(shown));
  const set = (name: keyof Filter, value: string) => {
    draft.value = { ...draft.value, [name]: value };
  };
  const field = (name: keyof Filter) => bound(draft.value[name], (value) => set(name, value));
  const period = bound<string>(periodOf(draft.value.since).label, (chosen) =>
    set("since", periods.find(({ label }) => label === chosen)?.since ?? ""),
  );
  const apply = (event: Event) => {
    event.preventDefault();
    const { since, actor, action, subject } = draft.value;
    go(href("audit", { since, actor: actorOf(actor.trim(), authors), action: action.trim(), subject: subject.trim() }));
  };
  return (
    <form class="stack" aria-label="Filter the audit log" onSubmit={apply}>
      <Fields>
        <SelectField label="Period" of={periods.map(({ label }) => label)} value={period} />
        <TextField label="Actor" placeholder="Anyone" hint="A person, API key or IP address." maxLength={256} value={field("actor")} />
        <TextField label="Action contains" placeholder="Such as Delete" maxLength={256} value={field("action")} />
        <TextField label="Resource" placeholder="Name or key ID" maxLength={1024} value={field("subject")} />
      </Fields>
      <div class="row">
        <button type="submit">Apply filters</button>
        {isSet(shown) && <a href={href("audit")}>Clear filters</a>}
      </div>
    </form>
  );
}
