import { AdminService, type Tenant } from "#sdk/gen/flotilla/admin/v1/admin_pb.js";
import { count } from "../../format.js";
import { useRead } from "../../poll.js";
import { go, href, param } from "../../route.js";
import { command } from "../../ui/command.js";
import { Icon } from "../../ui/icon.js";
import { type Column, Pager, pageSize, Table } from "../../ui/list.js";
import { Card, Empty, Loaded, Page } from "../../ui/page.js";
import { Name, When } from "../../ui/values.js";
import { StateBadge } from "./state.js";
import { TenantPage } from "./tenant.js";

export function TenantsPage() {
  const name = param("name");
  return name === "" ? <TenantList /> : <TenantPage key={name} name={name} />;
}

const columns: readonly Column<Tenant>[] = [
  {
    title: "Tenant",
    cell: ({ name }) => (
      <a href={href("tenants", { name })}>
        <Name of={name} />
      </a>
    ),
  },
  { title: "Description", minor: true, cell: ({ description }) => <Name of={description} max={60} /> },
  { title: "State", cell: (tenant) => <StateBadge of={tenant} /> },
  { title: "Plan", cell: ({ plan }) => plan },
  { title: "Namespaces", number: true, minor: true, cell: ({ namespaces }) => count(namespaces) },
  { title: "API keys", number: true, minor: true, cell: ({ apiKeys }) => count(apiKeys) },
  { title: "Created", number: true, minor: true, cell: ({ createTime }) => <When at={createTime} /> },
];

function TenantList() {
  const after = param("after");
  const listed = useRead(AdminService.method.listTenants, { pageSize, pageToken: after }, { everyMs: 2000, keep: true });
  return (
    <Page title="Tenants" lead="All tenants in this cluster." tools={<GoToTenant />}>
      <Loaded of={listed}>
        {({ tenants, nextPageToken }) => (
          <Card flush>
            {tenants.length > 0 ? (
              <Table label="Tenants" rows={tenants} keyOf={({ name }) => name} columns={columns} />
            ) : after === "" ? (
              <Empty command={command("tenant create", ["acme"])}>There are no tenants yet.</Empty>
            ) : (
              <Empty>There are no more tenants.</Empty>
            )}
            <Pager next={nextPageToken || undefined} />
          </Card>
        )}
      </Loaded>
    </Page>
  );
}

function GoToTenant() {
  const submit = (event: Event) => {
    event.preventDefault();
    const typed = String(new FormData(event.currentTarget as HTMLFormElement).get("name"));
    go(href("tenants", { name: typed.trim().toLowerCase() }));
  };
  return (
    <form class="filter" onSubmit={submit}>
      <Icon name="search" />
      <input
        name="name"
        type="search"
        aria-label="Go to a tenant by name"
        placeholder="Go to a tenant by name"
        dir="auto"
        spellcheck={false}
        autocapitalize="off"
      />
    </form>
  );
}
