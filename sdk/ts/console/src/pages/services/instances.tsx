import { useSignal } from "@preact/signals";
import { useMemo } from "preact/hooks";
import type { Instance } from "#sdk/gen/flotilla/v1/registry_pb.js";
import { count } from "../../format.js";
import { go, here, param } from "../../route.js";
import { Dialog } from "../../ui/dialog.js";
import { Icon } from "../../ui/icon.js";
import { type Column, Pager, pageSize, Table } from "../../ui/list.js";
import { Card, Empty, Facts, Notice } from "../../ui/page.js";
import { Name, None, When } from "../../ui/values.js";
import { StateBadge, stateOf } from "./health.js";

const entriesShown = 2;

function addressOf({ address, port }: Instance): string {
  return port === 0 ? address : address.includes(":") ? `[${address}]:${port}` : `${address}:${port}`;
}

function entriesOf({ metadata }: Instance): string[] {
  return Object.entries(metadata)
    .map(([name, value]) => `${name}=${value}`)
    .sort();
}

function wordsOf(instance: Instance): string {
  const { id, zone, version, healthNote } = instance;
  return [id, addressOf(instance), zone, version, stateOf(instance), healthNote, ...entriesOf(instance)].join("\n").toLowerCase();
}

/** Instances shows one page of a service's instances, optionally filtered by a search. */
export function Instances({ all }: { all: readonly Instance[] }) {
  const opened = useSignal<Instance | undefined>(undefined);
  const find = param("find");
  const found = useMemo(() => (find === "" ? all : all.filter((one) => wordsOf(one).includes(find.toLowerCase()))), [all, find]);
  const asked = Number.parseInt(param("from"), 10);
  const from = asked > 0 && asked < found.length ? asked : 0;
  const rows = found.slice(from, from + pageSize);
  const end = from + rows.length;
  const first: Column<Instance> = {
    title: "Instance",
    cell: (instance) => (
      <>
        <button type="button" class="bare service-open" onClick={() => (opened.value = instance)}>
          <Name of={instance.id} max={36} />
        </button>
        <div class="mono quiet">
          <Name of={addressOf(instance)} max={48} />
        </div>
      </>
    ),
  };
  return (
    <Card
      flush
      title={
        <>
          Instances{" "}
          {rows.length > 0 && (
            <span class="quiet service-range">{`${count(from + 1)}–${count(end)} of ${count(found.length)}, least healthy first`}</span>
          )}
        </>
      }
      tools={
        <span class="filter">
          <Icon name="search" />
          <input
            type="search"
            aria-label="Find instances"
            placeholder="Find instances…"
            dir="auto"
            spellcheck={false}
            autocapitalize="off"
            value={find}
            onInput={({ currentTarget }) => go(here({ find: currentTarget.value, from: undefined }), true)}
          />
        </span>
      }
    >
      {rows.length > 0 ? (
        <Table label="Instances" rows={rows} keyOf={({ id }) => id} columns={[first, ...columns]} />
      ) : (
        <Empty>No instance matches.</Empty>
      )}
      <Pager name="from" next={end < found.length ? String(end) : undefined} />
      {opened.value && <Details last={opened.value} all={all} onClose={() => (opened.value = undefined)} />}
    </Card>
  );
}

const columns: readonly Column<Instance>[] = [
  {
    title: "Health",
    cell: (instance) => (
      <>
        <StateBadge of={instance} />
        {instance.healthNote !== "" && (
          <div class="small">
            <Name of={instance.healthNote.replace(/\s+/g, " ")} max={70} />
          </div>
        )}
      </>
    ),
  },
  { title: "Zone", minor: true, cell: ({ zone }) => (zone ? <Name of={zone} max={24} /> : <None />) },
  { title: "Version", minor: true, cell: ({ version }) => (version ? <Name of={version} max={24} /> : <None />) },
  { title: "Metadata", minor: true, cell: (instance) => <Metadata of={instance} most={entriesShown} letters={32} /> },
  { title: "Registered", number: true, minor: true, cell: ({ since }) => <When at={since} /> },
];

function Metadata({ of, most, letters }: { of: Instance; most: number; letters: number }) {
  const entries = entriesOf(of);
  return entries.length === 0 ? (
    <None />
  ) : (
    <span class="service-metadata">
      {entries.slice(0, most).map((entry) => (
        <code key={entry}>
          <Name of={entry} max={letters} />
        </code>
      ))}
      {entries.length > most && <span class="quiet small">and {entries.length - most} more</span>}
    </span>
  );
}

/** Details shows one instance live. If the instance disappears, it shows `last`, the state when the view was opened. */
function Details({ last, all, onClose }: { last: Instance; all: readonly Instance[]; onClose: () => void }) {
  const present = all.find(({ id }) => id === last.id);
  const instance = present ?? last;
  const text = (of: string) => of && <Name of={of} max={4096} />;
  return (
    <Dialog title={text(instance.id)} onClose={onClose} closeButton>
      {present === undefined && <Notice tone="warn">This instance is no longer registered.</Notice>}
      <Facts
        of={{
          Health: present && <StateBadge of={present} />,
          Address: text(addressOf(instance)),
          Zone: text(instance.zone),
          Version: text(instance.version),
          Weight: count(instance.weight),
          Registered: <When at={instance.since} />,
          Lease: instance.doubtful ? "ended" : String(instance.lease),
        }}
      />
      <section class="service-texts stack" aria-label="Reason and metadata" tabIndex={0}>
        <Facts of={{ Reason: instance.healthNote && <bdi class="service-note">{instance.healthNote}</bdi> }} />
        <Facts of={{ Metadata: <Metadata of={instance} most={Number.POSITIVE_INFINITY} letters={4096} /> }} />
      </section>
    </Dialog>
  );
}
