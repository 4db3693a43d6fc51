import { AdminService, type Tenant } from "#sdk/gen/flotilla/admin/v1/admin_pb.js";
import type { APIKey } from "#sdk/gen/flotilla/v1/tenant_pb.js";
import { msOf } from "../../format.js";
import { read, usePoll } from "../../poll.js";
import { param } from "../../route.js";
import { command } from "../../ui/command.js";
import { type Column, Pager, Table } from "../../ui/list.js";
import { Card, Empty, Loaded } from "../../ui/page.js";
import { Badge, Name, When } from "../../ui/values.js";
import { LastUse } from "../api-keys/last-use.js";
import { Access } from "../api-keys/limits.js";

const perPage = 20;

const columns: readonly Column<APIKey>[] = [
  {
    title: "Key",
    cell: ({ id, description, replacedBy }) => (
      <>
        <div class="mono">
          {id} {replacedBy && <Badge>replaced</Badge>}
        </div>
        {description && <Name of={description} />}
      </>
    ),
  },
  { title: "Access", cell: (key) => <Access of={key} /> },
  { title: "Last used", number: true, minor: true, cell: (key) => <LastUse of={key} /> },
  {
    title: "Expires",
    number: true,
    cell: ({ expireTime }) =>
      expireTime === undefined ? "never" : msOf(expireTime) < Date.now() ? <Badge tone="warn">expired</Badge> : <When at={expireTime} />,
  },
];

export function ApiKeys({ tenant: { name: tenant, apiKeys: total } }: { tenant: Tenant }) {
  const listed = usePoll((signal) => read(AdminService.method.listAPIKeys, { tenant }, signal), [total], {
    everyMs: 10_000,
    keep: true,
  });
  return (
    <Card flush title="API keys">
      <Loaded of={listed}>
        {({ apiKeys }) => {
          // The API returns all keys in one response, sorted by ID.
          const rest = apiKeys.filter(({ id }) => id > param("key"));
          return apiKeys.length === 0 ? (
            <Empty command={command("key create", [], { tenant })}>There are no API keys.</Empty>
          ) : (
            <>
              <Table label="API keys" rows={rest.slice(0, perPage)} keyOf={({ id }) => id} columns={columns} />
              <Pager name="key" next={rest.length > perPage ? rest[perPage - 1]?.id : undefined} />
            </>
          );
        }}
      </Loaded>
    </Card>
  );
}
