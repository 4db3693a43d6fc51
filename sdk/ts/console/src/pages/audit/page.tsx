import "./audit.css";
import { type AuditEntry, SettingsService } from "#sdk/gen/flotilla/v1/settings_pb.js";
import { moment, msOf } from "../../format.js";
import { read, usePoll } from "../../poll.js";
import { here, param } from "../../route.js";
import { identity } from "../../session.js";
import { openDialog } from "../../ui/act.js";
import { Author, useAuthors } from "../../ui/author.js";
import { type Column, Pager, pageSize, Table } from "../../ui/list.js";
import { Card, Empty, Loaded, Page } from "../../ui/page.js";
import { Name } from "../../ui/values.js";
import { ExportDialog } from "./export.js";
import { FilterForm, isSet, requestOf, shownFilter } from "./filter.js";

export function AuditPage() {
  const filter = shownFilter();
  const pageToken = param("after");
  const authors = useAuthors();
  const listed = usePoll(
    (signal) => read(SettingsService.method.listAudit, { ...requestOf(filter), pageSize, pageToken }, signal),
    [...Object.values(filter), pageToken],
    { everyMs: isSet(filter) ? 30_000 : 3000, keep: true }, // a filter can make the node scan thousands of entries
  );
  const columns: readonly Column<AuditEntry>[] = [
    { title: "Time", cell: ({ time }) => time && moment(msOf(time)) },
    {
      title: "Actor",
      cell: ({ actor, address }) => (
        <>
          <a href={here({ actor, after: undefined })}>
            <Author of={actor} authors={authors} />
          </a>
          {/* Any admin can edit a description, so only the ID identifies a key. */}
          {actor.startsWith("key:") && <div class="quiet small">API key {actor.split("/")[1]}</div>}
          {address && (
            <div class="quiet small">
              from <Name of={withoutPort(address)} />
            </div>
          )}
        </>
      ),
    },
    {
      title: "Action and resource",
      cell: ({ act, subject, detail }) => (
        <>
          <strong>{act.replace(/^\w+Service\./, "")}</strong>{" "}
          <span class="mono">
            <Name of={subject} />
          </span>
          <div class="quiet">
            <Name of={detail} max={1024} />
          </div>
        </>
      ),
    },
  ];
  return (
    <Page
      title="Audit log"
      lead={`Changes to the credentials and settings of ${identity.value?.name}, and changes to its data by signed-in people. Newest first.`}
      tools={
        <button type="button" class="primary" onClick={() => openDialog(<ExportDialog filter={filter} />)}>
          Export
        </button>
      }
    >
      <FilterForm shown={filter} authors={authors} />
      <Card flush>
        <Loaded of={listed}>
          {({ entries, nextPageToken }) => (
            <div class="audit">
              {entries.length > 0 ? (
                <Table label="Audit log" rows={entries} keyOf={({ id }) => id} columns={columns} />
              ) : (
                <Empty>{nextPageToken ? "No match so far. Choose Next to search older entries." : "No entries match."}</Empty>
              )}
              <Pager next={nextPageToken || undefined} />
            </div>
          )}
        </Loaded>
      </Card>
    </Page>
  );
}

function withoutPort(address: string): string {
  return address.replace(/^(?:\[(.*)\]|([^:]*)):\d+$/, "$1$2");
}
