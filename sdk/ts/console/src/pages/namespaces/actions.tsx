import { useSignal } from "@preact/signals";
import { SettingsService } from "#sdk/gen/flotilla/v1/settings_pb.js";
import { TenantService } from "#sdk/gen/flotilla/v1/tenant_pb.js";
import { go, here, param } from "../../route.js";
import { api } from "../../session.js";
import { ActDialog, ask } from "../../ui/act.js";
import { accountCommand } from "../../ui/command.js";
import { CheckField, TextField } from "../../ui/form.js";

const ifUnknown = "Close this dialog and check the list.";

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
      ifUnknown={ifUnknown}
      run={async () => {
        await api.unary(TenantService.method.createNamespaces, { names: [name], deletionProtection: protect.value });
        return `Namespace ${name} was created.`;
      }}
    />
  );
}

export function setProtection(name: string, on: boolean): void {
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
    ifUnknown,
    run: async () => {
      await api.unary(SettingsService.method.updateNamespace, { name, deletionProtection: on });
      return `Namespace ${name} is ${on ? "now" : "no longer"} protected.`;
    },
  });
}

export function deleteNamespace(name: string): void {
  ask({
    title: `Delete namespace ${name}?`,
    verb: "Delete namespace",
    confirm: name,
    body: <p>This deletes all its keys, queues, locks, services, schedules, triggers and configuration. This cannot be undone.</p>,
    command: accountCommand("namespace delete", [name]),
    ifUnknown,
    run: async () => {
      await api.unary(TenantService.method.deleteNamespaces, { names: [name] });
      if (param("ns") === name) {
        go(here({ ns: undefined }), true);
      }
      return `Namespace ${name} was deleted.`;
    },
  });
}
