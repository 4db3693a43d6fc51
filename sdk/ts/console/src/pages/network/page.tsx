import { type APIKey, TenantService } from "#sdk/gen/flotilla/v1/tenant_pb.js";
import { usePoll, useRead } from "../../poll.js";
import { param } from "../../route.js";
import { api, identity } from "../../session.js";
import { openDialog } from "../../ui/act.js";
import { accountCommand } from "../../ui/command.js";
import { type Column, Pager, Table } from "../../ui/list.js";
import { Card, Empty, Loaded, Page } from "../../ui/page.js";
import { Name } from "../../ui/values.js";
import { editAllowList, readAllowList } from "./allow-list.js";
import { type Difference, ListEditor, type Stored } from "./editor.js";

/** These calls count toward the tenant's administrative rate limit. */
const everyMs = 10_000;
const keysPerPage = 10;

export function NetworkPage() {
  return (
    <Page
      title="Network access"
      lead={`Choose which IP addresses can access ${identity.value?.name}. A request must pass both the tenant's allow-list and that of its API key.`}
    >
      <TenantList />
      <KeyLists />
      <Origins />
    </Page>
  );
}

function Entries({ of }: { of: readonly string[] }) {
  return (
    <div>
      {of.map((entry, i) => (
        <div key={i} class="mono">
          <Name of={entry} max={300} />
        </div>
      ))}
    </div>
  );
}

function TenantList() {
  const list = usePoll((signal) => readAllowList("", signal), [], { everyMs: 3000 });
  return (
    <Card
      title="Tenant allow-list"
      tools={
        <button type="button" class="primary" onClick={() => editAllowList("")}>
          Edit allow-list
        </button>
      }
    >
      <Loaded of={list}>
        {({ entries, callerAddress }) => (
          <div class="stack">
            <p>
              {entries.length === 0
                ? "Every IP address is allowed. Add your offices and servers to reject all others."
                : "Only these addresses are allowed, in every protocol and in this console:"}
            </p>
            {entries.length > 0 && <Entries of={entries} />}
            <p class="quiet">
              Your address is <Name of={callerAddress} />.
            </p>
          </div>
        )}
      </Loaded>
    </Card>
  );
}

const keyColumns: readonly Column<APIKey>[] = [
  {
    title: "API key",
    cell: ({ id, description }) => (
      <>
        {description && <Name of={description} />}
        <div class="mono quiet small">
          <Name of={id} />
        </div>
      </>
    ),
  },
  {
    title: "Allowed from",
    wide: true,
    cell: ({ allowList }) => (allowList.length === 0 ? <span class="quiet">same as the tenant</span> : <Entries of={allowList} />),
  },
  {
    title: "Actions",
    number: true,
    cell: ({ id }) => (
      <button type="button" class="compact" aria-label={`Edit the allow-list of API key ${id}`} onClick={() => editAllowList(id)}>
        Edit
      </button>
    ),
  },
];

function KeyLists() {
  const keys = useRead(TenantService.method.listAPIKeys, {}, { everyMs });
  return (
    <Card flush title="API key allow-lists">
      <Loaded of={keys}>
        {({ apiKeys }) => {
          const rest = apiKeys.filter(({ id }) => id > param("after"));
          return apiKeys.length === 0 ? (
            <Empty>There are no API keys.</Empty>
          ) : (
            <>
              <Table label="Allow-lists by API key" rows={rest.slice(0, keysPerPage)} keyOf={({ id }) => id} columns={keyColumns} stacks />
              <Pager next={rest.length > keysPerPage ? rest[keysPerPage - 1]?.id : undefined} />
            </>
          );
        }}
      </Loaded>
    </Card>
  );
}

async function readOrigins(signal?: AbortSignal): Promise<Stored> {
  const { origins, version } = await api.unary(TenantService.method.listOrigins, {}, signal ? { signal } : {});
  return { entries: origins, version };
}

/** Unlike `origin set`, these commands keep a concurrent change. */
function originCommand(difference: Difference): string {
  const steps = Object.entries(difference).filter(([, origins]) => origins.length > 0);
  return steps.map(([verb, origins]) => accountCommand(`origin ${verb}`, origins)).join(" && ") || accountCommand("origin list");
}

function editOrigins(opened: Stored): void {
  openDialog(
    <ListEditor
      title="Edit browser origins"
      label="Allowed origins"
      hint="One origin per line, such as https://app.example.com or https://*.example.com."
      owner={identity.value?.name ?? ""}
      ifEmpty="Pages on these sites will no longer be able to call the API."
      opened={opened}
      read={readOrigins}
      save={({ entries, ifVersion }) => api.unary(TenantService.method.setOrigins, { origins: entries, ifVersion }, {})}
      command={(_, difference) => originCommand(difference)}
    />,
  );
}

function Origins() {
  const origins = usePoll(readOrigins, [], { everyMs });
  const { value } = origins;
  return (
    <Card
      title="Browser origins (CORS)"
      tools={
        value && (
          <button type="button" onClick={() => editOrigins(value)}>
            Edit origins
          </button>
        )
      }
    >
      <Loaded of={origins}>
        {({ entries }) => (
          <div class="stack">
            <p>Websites whose pages may call the API, if the operator lets tenants choose them.</p>
            {entries.length > 0 ? <Entries of={entries} /> : <p class="quiet">None.</p>}
          </div>
        )}
      </Loaded>
    </Card>
  );
}
