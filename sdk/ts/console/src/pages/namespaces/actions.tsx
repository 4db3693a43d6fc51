import { useSignal } from "@preact/signals";
import { SettingsService } from "#sdk/gen/flotilla/v1/settings_pb.js";
import { type Namespace, TenantService } from "#sdk/gen/flotilla/v1/tenant_pb.js";
import { here, param } from "../../route.js";
import { api } from "../../session.js";
import { ActDialog, ask, requireUnchanged } from "../../ui/act.js";
import { accountCommand } from "../../ui/command.js";
import { CheckField, TextField } from "../../ui/form.js";

/** find reads a namespace from the list, which it starts just before the name. */
async function find(name: string): Promise<Namespace | undefined> {
  let pageToken = name.slice(0, -1).replace(/-+$/, "");
  for (;;) {
    const { namespaces, nextPageToken } = await api.unary(TenantService.method.listNamespaces, { pageToken });
    if (nextPageToken === "" || nextPageToken >= name) {
      return namespaces.find((one) => one.name === name);
    }
    pageToken = nextPageToken;
  }
}

/** exists is false if the namespace was deleted, even if another has its name now. */
async function exists({ name, createTime }: Namespace): Promise<boolean> {
  const now = (await find(name))?.createTime;
  return now?.seconds === createTime?.seconds && now?.nanos === createTime?.nanos;
}

export function NewNamespace() {
  const [typed, protect] = [useSignal(""), useSignal(false)];
  const name = typed.value.trim();
  return (
    <ActDialog
      title="New namespace"
      verb="Create namespace"
      body={
        <>
          <TextField label="Name" value={typed} required hint="For example, staging. A namespace cannot be renamed." />
          <CheckField label="Deletion protection" value={protect} hint="Nobody can delete the namespace until this is turned off." />
        </>
      }
      problem={/^[a-z0-9-]{0,63}$/.test(name) ? undefined : "Use up to 63 lowercase letters, digits and hyphens."}
      command={accountCommand("namespace create", [name], { protect: protect.value })}
      applied={async () => (await find(name))?.deletionProtection === protect.value}
      said={`Namespace ${name} was created.`}
      run={() => api.unary(TenantService.method.createNamespaces, { names: [name], deletionProtection: protect.value })}
    />
  );
}

export function setProtection(seen: Namespace): void {
  const [name, on] = [seen.name, !seen.deletionProtection];
  ask({
    title: `Turn ${on ? "on" : "off"} deletion protection for ${name}?`,
    verb: on ? "Protect" : "Unprotect",
    body: (
      <p>
        {on
          ? "Nobody can delete the namespace or this tenant until protection is turned off. Its keys and messages can still be deleted."
          : "Administrators will be able to delete the namespace with all its data."}
      </p>
    ),
    command: accountCommand(on ? "namespace protect" : "namespace unprotect", [name]),
    run: async () => {
      requireUnchanged(await exists(seen));
      await api.unary(SettingsService.method.updateNamespace, { name, deletionProtection: on });
      return `Namespace ${name} is ${on ? "now" : "no longer"} protected.`;
    },
  });
}

export function deleteNamespace(seen: Namespace): void {
  const { name } = seen;
  ask({
    title: `Delete namespace ${name}?`,
    verb: "Delete namespace",
    confirm: name,
    body: <p>This deletes all its keys, queues, locks, services, schedules, triggers and configuration. This cannot be undone.</p>,
    command: accountCommand("namespace delete", [name]),
    said: `Namespace ${name} was deleted.`,
    applied: async () => !(await exists(seen)),
    next: param("ns") === name ? here({ ns: undefined }) : undefined,
    run: async () => {
      requireUnchanged(await exists(seen));
      await api.unary(TenantService.method.deleteNamespaces, { names: [name] });
    },
  });
}
