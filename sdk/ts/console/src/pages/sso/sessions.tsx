import { useSignal } from "@preact/signals";
import { SSOService, type SSOSession } from "#sdk/gen/flotilla/v1/sso_pb.js";
import { useRead } from "../../poll.js";
import { href, param } from "../../route.js";
import { api, audience, identity } from "../../session.js";
import { ActDialog, openDialog } from "../../ui/act.js";
import { accountCommand } from "../../ui/command.js";
import { CheckField } from "../../ui/form.js";
import { type Column, Pager, pageSize, Table } from "../../ui/list.js";
import { Card, Empty, Loaded } from "../../ui/page.js";
import { Badge, Name, None, When } from "../../ui/values.js";
import { noun } from "./edit.js";

const clients: Readonly<Record<string, string>> = { console: "Console", cli: "CLI", device: "Device code" };

const columns: readonly Column<SSOSession>[] = [
  {
    title: "Person",
    cell: ({ id, person, client, address, refreshable, refreshError }) => (
      <>
        <Name of={person} /> {id === identity.value?.session?.id && <Badge>this session</Badge>}{" "}
        {!refreshable && <Badge tone="warn">no refresh token</Badge>}
        <div class="quiet small">
          {clients[client] ?? client} from {address.replace(/^\[(.*)\]:\d+$|^([\d.]+):\d+$/, "$1$2")}
        </div>
        {refreshError && (
          <div class="small">
            <Badge tone="warn">refresh failed</Badge> <Name of={refreshError} max={500} />
          </div>
        )}
      </>
    ),
  },
  { title: "Roles", wide: true, cell: ({ roles }) => roles.join(", ") || <None /> },
  { title: "Signed in", number: true, cell: ({ createTime }) => <When at={createTime} /> },
  { title: "Expires", number: true, cell: ({ expireTime }) => <When at={expireTime} /> },
  {
    title: "Actions",
    number: true,
    cell: (session) => (
      <button
        type="button"
        class="compact destructive"
        aria-label={`Revoke session of ${session.person}`}
        onClick={() => openDialog(<Revoke session={session} />)}
      >
        Revoke
      </button>
    ),
  },
];

export function Sessions() {
  const listed = useRead(SSOService.method.listSSOSessions, {}, { everyMs: 10_000 });
  const url = new URL("..", location.href).href.replace(/\/$/, "");
  const login =
    audience === "tenants"
      ? accountCommand("login", [identity.value?.name ?? ""], { "api-url": url })
      : accountCommand("operator login", [], { "ops-url": url });
  return (
    <Card
      flush
      title="Sessions"
      tools={audience === "tenants" && <a href={href("audit", { action: "sso.Refresh" })}>Sessions that the provider ended</a>}
    >
      <Loaded of={listed}>
        {({ sessions }) => {
          const rest = sessions.slice(sessions.findIndex(({ id }) => id === param("after")) + 1);
          return sessions.length === 0 ? (
            <Empty command={login}>Nobody is signed in. People sign in on this console's start page, or with the CLI.</Empty>
          ) : (
            <>
              <Table label="Sessions" rows={rest.slice(0, pageSize)} keyOf={({ id }) => id} columns={columns} stacks />
              <Pager next={rest.length > pageSize ? rest[pageSize - 1]?.id : undefined} />
            </>
          );
        }}
      </Loaded>
    </Card>
  );
}

function Revoke({ session: { id, person } }: { session: SSOSession }) {
  const all = useSignal(false);
  return (
    <ActDialog
      title="Revoke session?"
      verb="Revoke"
      confirm={person}
      applied={async () => {
        const { sessions } = await api.unary(SSOService.method.listSSOSessions, {});
        return !sessions.some((other) => (all.value ? other.person === person : other.id === id));
      }}
      body={
        <>
          <p>
            <Name of={person} /> is signed out within two seconds, and can sign in again while they have a role.{" "}
            {audience === "tenants" ? "API keys and push targets" : "Credentials"} that they created keep working.
            {audience === "tenants" && (
              <>
                {" "}
                To list those, run <code>{accountCommand("sso offboard", [person], { "dry-run": true })}</code>, and then revoke them
                without that flag.
              </>
            )}
          </p>
          <CheckField label="Revoke all sessions of this person" value={all} />
        </>
      }
      command={accountCommand(`${noun} session revoke`, all.value ? [] : [id], { person: all.value && person })}
      said={all.value ? "Revoked all sessions of this person." : "Revoked 1 session."}
      run={() =>
        api.unary(SSOService.method.revokeSSOSessions, {
          target: all.value ? { case: "person", value: person } : { case: "id", value: id },
        })
      }
    />
  );
}
