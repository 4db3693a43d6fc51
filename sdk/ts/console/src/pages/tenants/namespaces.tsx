import { AdminService, type Tenant } from "#sdk/gen/flotilla/admin/v1/admin_pb.js";
import { about } from "../../format.js";
import { read, usePoll } from "../../poll.js";
import { href, param } from "../../route.js";
import { command } from "../../ui/command.js";
import { Pager, Table } from "../../ui/list.js";
import { Card, Empty, Loaded } from "../../ui/page.js";
import { Badge, Name, None, When } from "../../ui/values.js";
import { ConditionBadge, NodeLink } from "../map/links.js";
import { clusterOf } from "../map/model.js";
import { placementPause } from "../map/use-cluster.js";

const pageSize = 10;

/** Namespaces shows one page of a tenant's namespaces, with their shards and shard leaders. */
export function Namespaces({ tenant: { name: tenant, namespaces: total } }: { tenant: Tenant }) {
  const after = param("after");
  const listed = usePoll(
    async (signal) => {
      const page = await read(AdminService.method.listNamespaces, { tenant, pageSize, pageToken: after }, signal);
      const namespaces = page.namespaces.map(({ name }) => name);
      const told = namespaces.length > 0 && (await read(AdminService.method.getPlacement, { tenant, namespaces }, signal));
      const cluster = told ? clusterOf(told) : undefined;
      const rows = page.namespaces.map(({ name, createTime }) => ({
        name,
        createTime,
        shard: cluster?.shards.get(Number(cluster.told.namespaceShards[name])),
        move: cluster?.told.moves.find((m) => m.tenant === tenant && m.namespace === name && m.state === "copying" && m.toShard > 0),
      }));
      return { rows, next: page.nextPageToken || undefined, pauseMs: told ? 2 * placementPause(told) : 10_000 };
    },
    [after, total],
    { everyMs: ({ pauseMs }) => pauseMs, keep: true },
  );
  return (
    <Card flush title="Namespaces" tools={<span class="quiet small">Shard load includes all of its tenants.</span>}>
      <Loaded of={listed}>
        {({ rows, next }) => (
          <>
            {rows.length === 0 ? (
              <Empty command={command("namespace create", ["default"], { tenant })}>There are no {after && "more "}namespaces.</Empty>
            ) : (
              <Table
                label="Namespaces"
                rows={rows}
                keyOf={({ name }) => name}
                columns={[
                  { title: "Namespace", cell: ({ name }) => <Name of={name} /> },
                  {
                    title: "Shard",
                    cell: ({ name, shard, move }) => (
                      <>
                        {shard ? <a href={href("map", { of: `${tenant}/${name}` })}>shard&nbsp;{shard.id}</a> : <None />}{" "}
                        {move && <Badge tone="busy">moving to {String(move.toShard)}</Badge>}
                      </>
                    ),
                  },
                  { title: "Leader", cell: ({ shard }) => (shard?.leader ? <NodeLink node={shard.leader} /> : <None />) },
                  { title: "Shard state", cell: ({ shard }) => (shard ? <ConditionBadge of={shard.condition} /> : <None />) },
                  {
                    title: "Shard reads/s",
                    number: true,
                    minor: true,
                    cell: ({ shard }) => (shard?.told.load ? about(shard.told.load.reads) : <None />),
                  },
                  {
                    title: "Shard writes/s",
                    number: true,
                    minor: true,
                    cell: ({ shard }) => (shard?.told.load ? about(shard.told.load.writes) : <None />),
                  },
                  { title: "Created", number: true, minor: true, cell: ({ createTime }) => <When at={createTime} /> },
                ]}
              />
            )}
            <Pager next={next} />
          </>
        )}
      </Loaded>
    </Card>
  );
}
