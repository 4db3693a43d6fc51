import { toBinary } from "@bufbuild/protobuf";
import { AdminService, type AuditEntry, type Tenant, TenantSchema } from "#sdk/gen/flotilla/admin/v1/admin_pb.js";
import { usePoll } from "../../poll.js";
import { api } from "../../session.js";
import { Command, command } from "../../ui/command.js";
import { type Column, Table } from "../../ui/list.js";
import { Card, Empty, Loaded } from "../../ui/page.js";
import { Name, When } from "../../ui/values.js";

const columns: readonly Column<AuditEntry>[] = [
  { title: "Time", cell: ({ time }) => <When at={time} /> },
  { title: "Actor", cell: ({ actor }) => <Name of={actor} /> },
  { title: "Action", cell: ({ act }) => act.replace(/^\w+\./, "") },
  { title: "Detail", minor: true, cell: ({ subject, detail }) => <Name of={[subject, detail].filter(Boolean).join(": ")} max={64} /> },
];

const shown = 10;

export function Audit({ tenant }: { tenant: Tenant }) {
  const { name, number } = tenant;
  // Filtering by tenant number excludes earlier tenants with the same name.
  const listed = usePoll(
    (signal) => api.unary(AdminService.method.listAudit, { tenant: name, tenantNumber: number }, { signal }),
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
            <Table label="Audit log" rows={entries.slice(0, shown)} keyOf={({ id }) => id} columns={columns} />
          )
        }
      </Loaded>
      <div class="card-body">
        <Command text={command("audit list", [], { tenant: name })} />
      </div>
    </Card>
  );
}
