import { ConfigService, type GetConfigStatusResponse } from "#sdk/gen/flotilla/v1/config_pb.js";
import { useRead } from "../../poll.js";
import { Table } from "../../ui/list.js";
import { Card, Loaded, Notice } from "../../ui/page.js";
import { Badge, Bar, Name, None } from "../../ui/values.js";

/** Clients shows which versions of a document its watchers use, and their errors. */
export function Clients({ name }: { name: string }) {
  const polled = useRead(ConfigService.method.getConfigStatus, { name });
  return (
    <Card title="Clients">
      <Loaded of={polled}>
        {(status) => (
          <div class="config-clients">
            {Object.entries(status.missingNodes)
              .sort()
              .map(([node, reason]) => (
                <Notice key={node} tone="warn">
                  The counts are incomplete: node <Name of={node} /> {reason}.
                </Notice>
              ))}
            <Progress of={status} />
            <Versions of={status} />
            <Errors of={status} />
          </div>
        )}
      </Loaded>
    </Card>
  );
}

function Progress({ of: { version, confirmed, rejected, pending, lost, versions, unknown } }: { of: GetConfigStatusResponse }) {
  const targeted = confirmed + rejected + pending + lost;
  if (targeted === 0) {
    const watched = versions.length > 0 || unknown > 0;
    return <p class="quiet">{watched ? "No targeted client sends reports." : "No client is watching this document."}</p>;
  }
  return (
    <p class="row">
      <span>
        {confirmed} of {targeted} targeted clients confirmed version {String(version)}.
      </span>
      {rejected > 0 && <Badge tone="bad">{rejected} rejected</Badge>}
      {lost > 0 && <Badge tone="warn">{lost} stopped responding</Badge>}
      {pending > 0 && <Badge tone="busy">{pending} pending</Badge>}
    </p>
  );
}

function Versions({ of: { versions, unknown } }: { of: GetConfigStatusResponse }) {
  const rows = versions.map(({ version, watchers }) => ({ label: version === 0n ? "None" : String(version), watchers }));
  if (unknown > 0) {
    rows.push({ label: "Unknown (no reports)", watchers: unknown });
  }
  const all = rows.reduce((sum, row) => sum + row.watchers, 0);
  return all === 0 ? null : (
    <Table
      label="Versions in use"
      rows={rows}
      keyOf={(row) => row.label}
      columns={[
        { title: "Version in use", cell: (row) => row.label },
        { title: "Clients", number: true, cell: (row) => row.watchers },
        { title: "Share", minor: true, cell: (row) => <Bar share={row.watchers / all} /> },
      ]}
    />
  );
}

function Errors({ of: { rejections } }: { of: GetConfigStatusResponse }) {
  return rejections.length === 0 ? null : (
    <Table
      stacks
      label="Errors"
      rows={rejections}
      keyOf={(row) => `${row.version} ${row.error}`}
      columns={[
        { title: "Rejected version", cell: (row) => String(row.version) },
        { title: "Clients", number: true, cell: (row) => `${row.watchers}${row.exited > 0 ? ` (${row.exited} exited)` : ""}` },
        { title: "Error", wide: true, cell: (row) => (row.error ? <Name of={row.error} max={1024} /> : <None />) },
        { title: "Subjects", wide: true, cell: (row) => (row.subjects.length > 0 ? <Name of={row.subjects.join(", ")} /> : <None />) },
      ]}
    />
  );
}
