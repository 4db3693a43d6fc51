import { useSignal } from "@preact/signals";
import { AuthService } from "#sdk/gen/flotilla/v1/auth_pb.js";
import { type APIKey, TenantService } from "#sdk/gen/flotilla/v1/tenant_pb.js";
import { msOf } from "../../format.js";
import { never, read, usePoll, useRead } from "../../poll.js";
import { go, here, param } from "../../route.js";
import { identity } from "../../session.js";
import { openDialog } from "../../ui/act.js";
import { Author, type Authors } from "../../ui/author.js";
import { Icon } from "../../ui/icon.js";
import { type Column, Pager, pageSize, Table } from "../../ui/list.js";
import { Card, Empty, Loaded, Page } from "../../ui/page.js";
import { Badge, Name, When } from "../../ui/values.js";
import { editAllowList } from "../network/allow-list.js";
import { LimitApiKey, NewApiKey, nameOf, RotateApiKey, revokeApiKey } from "./actions.js";
import { LastUse } from "./last-use.js";
import { Access } from "./limits.js";

export function ApiKeysPage() {
  const search = useSignal("");
  const listed = useRead(TenantService.method.listAPIKeys, {}, { everyMs: ({ apiKeys }) => 5000 + 25 * apiKeys.length });
  const caller = usePoll((signal) => read(AuthService.method.whoAmI, {}, signal), [identity.value], {
    everyMs: never,
  });
  const tools = (
    <>
      <span class="filter">
        <Icon name="search" />
        <input
          type="search"
          aria-label="Search API keys"
          placeholder="Search API keys…"
          onInput={(event) => {
            search.value = event.currentTarget.value.trim().toLowerCase();
            go(here({ after: undefined }), true);
          }}
        />
      </span>
      <button type="button" class="primary" onClick={() => openDialog(<NewApiKey />)}>
        New API key
      </button>
    </>
  );
  return (
    <Page title="API keys" lead="Give each application or colleague a separate key, with only the access that they need." tools={tools}>
      <Card flush>
        <Loaded of={listed}>
          {({ apiKeys }) => {
            const found = apiKeys
              .filter(({ description, id, createdBy, person }) =>
                `${description} ${id} ${createdBy} ${person}`.toLowerCase().includes(search.value),
              )
              .sort((a, b) => createdMs(b) - createdMs(a));
            const skip = Math.max(0, Number.parseInt(param("after"), 10) || 0);
            const rows = found.slice(skip, skip + pageSize);
            const authors = new Map(apiKeys.map(({ id, description }) => [id, description]));
            const isOwn = ({ id }: APIKey) => caller.value?.actor === `key:${caller.value?.tenant}/${id}`;
            return (
              <>
                {rows.length === 0 ? (
                  <Empty>{apiKeys.length === 0 ? "There are no API keys." : "No API keys match."}</Empty>
                ) : (
                  <Table label="API keys" rows={rows} keyOf={({ id }) => id} columns={columnsOf(authors, isOwn)} stacks />
                )}
                <Pager next={found.length > skip + pageSize ? String(skip + pageSize) : undefined} />
              </>
            );
          }}
        </Loaded>
      </Card>
    </Page>
  );
}

const createdMs = ({ createTime }: APIKey) => (createTime ? msOf(createTime) : 0);
const isExpired = ({ expireTime }: APIKey) => expireTime !== undefined && msOf(expireTime) <= Date.now();

function columnsOf(authors: Authors, isOwn: (key: APIKey) => boolean): Column<APIKey>[] {
  return [
    {
      title: "Key",
      cell: (key) => (
        <>
          <strong>
            <Name of={key.description || "No description"} />
          </strong>{" "}
          {isOwn(key) && (
            <Badge tone="busy" icon="sso">
              you
            </Badge>
          )}{" "}
          {key.replacedBy && <Badge>rotated</Badge>}
          <div class="mono quiet">{key.id}</div>
        </>
      ),
    },
    { title: "Access", wide: true, cell: (key) => <Access of={key} /> },
    {
      title: "Created",
      cell: ({ createTime, createdBy, person }) => (
        <>
          <When at={createTime} />
          {createdBy && (
            <div class="quiet small">
              by <Author of={createdBy} authors={authors} />
            </div>
          )}
          {person && !createdBy.startsWith("user:") && (
            <div class="quiet small">
              for <Name of={person} max={40} />
            </div>
          )}
        </>
      ),
    },
    { title: "Last used", cell: (key) => (isOwn(key) ? "now" : <LastUse of={key} />) },
    {
      title: "Expires",
      cell: (key) => (isExpired(key) ? <Badge tone="warn">expired</Badge> : key.expireTime ? <When at={key.expireTime} /> : "never"),
    },
    { title: "Actions", number: true, cell: (key) => <Actions of={key} own={isOwn(key)} /> },
  ];
}

function Actions({ of: key, own }: { of: APIKey; own: boolean }) {
  const button = (verb: string, onClick: () => void, style = "compact") => (
    <button type="button" class={style} aria-label={`${verb} ${nameOf(key)}`} onClick={onClick}>
      {verb}
    </button>
  );
  return (
    <div class="row-actions">
      {!isExpired(key) && button("Allow-list", () => editAllowList(key.id))}
      {!isExpired(key) && button("Limits", () => openDialog(<LimitApiKey of={key} own={own} />))}
      {!isExpired(key) && !key.replacedBy && button("Rotate", () => openDialog(<RotateApiKey of={key} own={own} />))}
      {button("Revoke", () => revokeApiKey(key, own), "compact destructive")}
    </div>
  );
}
