import { type Namespace, TenantService } from "#sdk/gen/flotilla/v1/tenant_pb.js";
import { useRead } from "../../poll.js";
import { href, param } from "../../route.js";
import { openDialog } from "../../ui/act.js";
import { type Column, Pager, pageSize, Table } from "../../ui/list.js";
import { Card, Empty, Loaded, Page } from "../../ui/page.js";
import { Badge, Name, When } from "../../ui/values.js";
import { deleteNamespace, NewNamespace, setProtection } from "./actions.js";
import { TenantProtection } from "./tenant.js";

export function NamespacesPage() {
  const pageToken = param("after");
  const listed = useRead(TenantService.method.listNamespaces, { pageSize, pageToken }, { everyMs: 5000, keep: true });
  return (
    <Page
      title="Namespaces"
      lead="Each namespace has its own keys, queues, locks and configuration. Use one per application or environment."
      tools={
        <button type="button" class="primary" onClick={() => openDialog(<NewNamespace />)}>
          New namespace
        </button>
      }
    >
      <Card flush>
        <Loaded of={listed}>
          {({ namespaces, nextPageToken }) => (
            <>
              {namespaces.length === 0 ? (
                <Empty>There are no {pageToken && "more "}namespaces.</Empty>
              ) : (
                <Table label="Namespaces" rows={namespaces} keyOf={({ name }) => name} columns={columns} stacks />
              )}
              <Pager next={nextPageToken || undefined} />
            </>
          )}
        </Loaded>
      </Card>
      <TenantProtection />
    </Page>
  );
}

const columns: readonly Column<Namespace>[] = [
  {
    title: "Namespace",
    cell: ({ name, asleep, elsewhere, lost }) => (
      <>
        <a href={href("", { ns: name })}>
          <Name of={name} />
        </a>{" "}
        {asleep && <Badge icon="paused">asleep</Badge>}
        {lost && <div class="quiet small">lost in a recovery</div>}
        {elsewhere && (
          <div class="quiet small">
            moved to <Name of={elsewhere} />
          </div>
        )}
      </>
    ),
  },
  {
    title: "Deletion protection",
    cell: ({ deletionProtection }) =>
      deletionProtection ? (
        <Badge tone="good" icon="locks">
          protected
        </Badge>
      ) : (
        <span class="quiet">off</span>
      ),
  },
  { title: "Created", cell: ({ createTime }) => <When at={createTime} /> },
  {
    title: "Actions",
    number: true,
    cell: (namespace) => {
      const { name, deletionProtection } = namespace;
      const verb = deletionProtection ? "Unprotect" : "Protect";
      return (
        <div class="row-actions">
          <button type="button" class="compact" aria-label={`${verb} ${name}`} onClick={() => setProtection(namespace)}>
            {verb}
          </button>
          <button
            type="button"
            class="compact destructive"
            aria-label={`Delete ${name}`}
            disabled={deletionProtection}
            title={deletionProtection ? "Turn off deletion protection first" : undefined}
            onClick={() => deleteNamespace(namespace)}
          >
            Delete
          </button>
        </div>
      );
    },
  },
];
