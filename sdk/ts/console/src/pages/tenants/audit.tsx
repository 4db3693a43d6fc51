import { toBinary } from "@bufbuild/protobuf";
import { AdminService, type AuditEntry, type Tenant, TenantSchema } from "#sdk/gen/flotilla/admin/v1/admin_pb.js";
import { read, usePoll } from "../../poll.js";
import { Author, type Authors, useAuthors } from "../../ui/author.js";
import { Command, command } from "../../ui/command.js";
import { type Column, Table } from "../../ui/list.js";
import { Card, Empty, Loaded } from "../../ui/page.js";
import { Name, When } from "../../ui/values.js";

const columnsOf = (authors: Authors): Column<AuditEntry>[] => [
  { title: "Time", cell: ({ time }) => <When at={time} /> },
  { title: "Actor", cell: ({ actor }) => <Author of={actor} authors={authors} /> },
  { title: "Action", cell: ({ act }) => act.replace(/^\w+\./, "") },
  { title: "Detail", minor: true, cell: ({ subject, detail }) => <Name of={[subject, detail].filter(Boolean).join(": ")} max={160} /> },
];

const shown = 10;

export function Audit({ tenant }: { tenant: Tenant }) {
  const { name, number } = tenant;
  const authors = useAuthors(name);
  // Filtering by tenant number excludes earlier tenants with the same name.
  const listed = usePoll(
    (signal) => read(AdminService.method.listAudit, { tenant: name, tenantNumber: number }, signal),
    [toBinary(TenantSchema, tenant).join()],
    { everyMs: 60_000, keep: true },
  );
  return (
    <Card flush title="Recent audit entries">
      <Loaded of={listed}>
        {({ entries, nextPageToken }) =>
          entries.length === 0 ? (
            <Empty>{nextPageToken ? "No recent entries for this tenant." : "No audit entries for this tenant."}</Empty>
          ) : (
            <Table label="Audit log" rows={entries.slice(0, shown)} keyOf={({ id }) => id} columns={columnsOf(authors)} />
          )
        }
      </Loaded>
      <div class="card-body">
        <Command text={command("audit list", [], { tenant: name })} />
      </div>
    </Card>
  );
}
