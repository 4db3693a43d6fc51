import type { QueueGroup } from "#sdk/gen/flotilla/v1/queue_control_pb.js";
import { type Queue, QueueService } from "#sdk/gen/flotilla/v1/queue_pb.js";
import { count } from "../../format.js";
import { useRead } from "../../poll.js";
import { go, here, param } from "../../route.js";
import { spell } from "../../text.js";
import { openDialog } from "../../ui/act.js";
import { type Column, Pager, Table } from "../../ui/list.js";
import { Card, Empty, Loaded } from "../../ui/page.js";
import { Badge, Choice, Name, None, When } from "../../ui/values.js";
import { GroupLimitsForm } from "./group-limits.js";
import { mayManage, PausedBy, togglePause } from "./pause.js";
import { pace } from "./settings.js";

const views = ["largest backlog", "paused or limited"] as const;
const groupsPerPage = 10;

/** Groups lists the groups with the largest backlogs, those with a pause or an override, or one group by name. */
export function Groups({ queue }: { queue: Queue }) {
  const [group, cursor] = [param("group"), param("groups")];
  const overridden = param("overridden") !== "" && group === "";
  // The cursor has a prefix, because the empty name is a group too.
  const selection = group ? { group } : { overridden, ...(overridden && cursor && { after: cursor.slice(1) }) };
  const listed = useRead(QueueService.method.listGroups, { queue: queue.name, limit: groupsPerPage, ...selection }, { everyMs: 2000 });
  const show = (view: string) => go(here({ overridden: view === views[1] ? "1" : undefined, group: undefined, groups: undefined }), true);
  const tools = (
    <div class="row job-tools">
      <Choice label="Groups to list" of={views} value={views[overridden ? 1 : 0]} onChange={show} />
      <input
        type="search"
        aria-label="Group name"
        placeholder="Group name"
        dir="auto"
        value={group}
        onInput={({ currentTarget }) => go(here({ group: currentTarget.value }), true)}
      />
    </div>
  );
  return (
    <Card flush title="Groups" tools={tools}>
      <Loaded of={listed}>
        {({ groups, more, approximate }) => (
          <>
            {groups.length > 0 ? (
              <Table label="Groups" rows={groups} keyOf={({ name }) => name} columns={columnsOf(queue)} stacks />
            ) : (
              <Empty>{overridden ? "No group is paused or has its own limits." : "No group has waiting or in-flight messages."}</Empty>
            )}
            {more && !overridden && (
              <p class="card-body quiet small">
                {approximate
                  ? "Many groups have a similar backlog, so a larger one may be missing."
                  : "The other groups have smaller or equal backlogs."}{" "}
                Enter a name to see any group.
              </p>
            )}
          </>
        )}
      </Loaded>
      {overridden && <Pager name="groups" next={listed.value?.more ? `>${listed.value.groups.at(-1)?.name}` : undefined} />}
    </Card>
  );
}

function columnsOf(queue: Queue): Column<QueueGroup>[] {
  const actions = (group: QueueGroup) => {
    const button = (verb: string, onClick: () => void) => (
      <button
        type="button"
        class="compact"
        aria-label={`${verb} ${group.name ? `group ${spell(group.name)}` : "ungrouped messages"}`}
        onClick={onClick}
      >
        {verb}
      </button>
    );
    return (
      <div class="row-actions">
        {button("Limit", () => openDialog(<GroupLimitsForm queue={queue} of={group} />))}
        {button(group.pause ? "Unpause" : "Pause", () => togglePause({ queue: queue.name, group: group.name }, group.pause))}
      </div>
    );
  };
  return [
    { title: "Group", cell: (group) => <Title of={group} /> },
    { title: "Waiting", number: true, cell: ({ ready }) => count(ready) },
    { title: "In flight", number: true, cell: ({ inFlight }) => count(inFlight) },
    { title: "Oldest", number: true, cell: ({ oldestAt }) => <When at={oldestAt} since /> },
    {
      title: "Own limits",
      cell: ({ limits }) =>
        [limits?.inFlightMax && `${count(limits.inFlightMax)} in flight`, pace(limits?.deliveriesPerSecond)].filter(Boolean).join(", ") || (
          <None />
        ),
    },
    ...(mayManage(queue.name) ? [{ title: "Actions", number: true, cell: actions }] : []),
  ];
}

function Title({ of: { name, stopped, pause } }: { of: QueueGroup }) {
  return (
    <>
      {name ? <Name of={name} max={40} /> : <span class="quiet">(no group)</span>} {stopped && <Badge tone="bad">stopped</Badge>}{" "}
      {pause && (
        <>
          <Badge tone="warn" icon="paused">
            paused
          </Badge>
          <div class="quiet small">
            <PausedBy of={pause} />
          </div>
        </>
      )}
    </>
  );
}
