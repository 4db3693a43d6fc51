import { create } from "@bufbuild/protobuf";
import { useSignal } from "@preact/signals";
import { type SSOProvider, type SSORole, SSORoleSchema, SSOService } from "#sdk/gen/flotilla/v1/sso_pb.js";
import { permissionMessage, permissionOf } from "#sdk/permission.js";
import { api, audience } from "../../session.js";
import { spell } from "../../text.js";
import { ActDialog, ask, openDialog } from "../../ui/act.js";
import { accountCommand } from "../../ui/command.js";
import { SelectField, TextField } from "../../ui/form.js";
import { type Column, Table } from "../../ui/list.js";
import { Card, Empty } from "../../ui/page.js";
import { allowFlags, defaultPermissions, PermissionPicker, Permissions, permissionsProblem } from "../../ui/permissions.js";
import { Name } from "../../ui/values.js";
import { mergeField, noun, readProvider, useEdit } from "./edit.js";

const claimLines = (role: SSORole | undefined) =>
  Object.entries(role?.claims ?? {})
    .map(([name, value]) => `${name}=${value}`)
    .sort();

export function Roles({ provider, version }: { provider: SSOProvider; version: bigint }) {
  const remove = ({ name }: SSORole) =>
    ask({
      title: `Delete role ${name}?`,
      body: "People immediately lose the access that this role grants. Anyone who has no other role is signed out.",
      verb: "Delete",
      confirm: name,
      command: accountCommand(`${noun} role delete`, [name], { "if-version": String(version) }),
      applied: async () => !(await readProvider()).provider?.roles.some((role) => role.name === name),
      said: `Deleted role ${name}.`,
      run: () =>
        api.unary(SSOService.method.setSSOProvider, {
          provider: { ...provider, roles: provider.roles.filter((role) => role.name !== name) },
          ifVersion: version,
        }),
    });
  const columns: Column<SSORole>[] = [
    {
      title: "Role and required claims",
      cell: (role) => (
        <>
          <Name of={role.name} />
          {claimLines(role).map((line) => (
            <div key={line} class="quiet small">
              <Name of={line} />
            </div>
          ))}
        </>
      ),
    },
    { title: "Access", wide: true, cell: (role) => role.operatorRole || <Permissions of={role.permissions.map(permissionOf)} /> },
    {
      title: "Actions",
      number: true,
      cell: (role) => (
        <div class="row-actions">
          <button
            type="button"
            class="compact"
            aria-label={`Edit role ${role.name}`}
            onClick={() => openDialog(<RoleForm provider={provider} version={version} role={role} />)}
          >
            Edit
          </button>
          <button type="button" class="compact destructive" aria-label={`Delete role ${role.name}`} onClick={() => remove(role)}>
            Delete
          </button>
        </div>
      ),
    },
  ];
  return (
    <Card
      flush
      title="Roles"
      tools={
        <button type="button" class="primary" onClick={() => openDialog(<RoleForm provider={provider} version={version} />)}>
          Add role
        </button>
      }
    >
      {provider.roles.length === 0 ? (
        <Empty>Nobody can sign in yet. Add a role to give access to a group or a person.</Empty>
      ) : (
        <Table label="Roles" rows={provider.roles} keyOf={({ name }) => name} columns={columns} stacks />
      )}
    </Card>
  );
}

function describe(role: SSORole | undefined): string | undefined {
  const access = role?.operatorRole
    ? [role.operatorRole]
    : allowFlags(role?.permissions.map(permissionOf) ?? []).map((flag) => spell(flag));
  return role && [...claimLines(role), ...access.map((text) => `Access: ${text}`), ""].join("\n");
}

const claimsOf = (role: SSORole | undefined) => claimLines(role).join("\n");
const permissionsOf = (role: SSORole | undefined) => role?.permissions.map(permissionOf) ?? defaultPermissions;
const operatorRoleOf = (role: SSORole | undefined) => role?.operatorRole ?? "viewer";

function RoleForm({ provider, version, role }: { provider: SSOProvider; version: bigint; role?: SSORole }) {
  const typedName = useSignal(role?.name ?? "");
  const typedClaims = useSignal(claimsOf(role));
  const permissions = useSignal(permissionsOf(role));
  const operatorRole = useSignal(operatorRoleOf(role));
  const name = typedName.value.trim();
  const named = (other: SSORole) => other.name === name;
  const { ifVersion, conflict, unresolved, saving } = useEdit({ provider, version }, ({ roles }) => describe(roles.find(named)), [
    mergeField(typedClaims, (stored) => claimsOf(stored?.roles.find(named))),
    mergeField(permissions, (stored) => permissionsOf(stored?.roles.find(named))),
    mergeField(operatorRole, (stored) => operatorRoleOf(stored?.roles.find(named))),
  ]);
  const lines = typedClaims.value
    .split("\n")
    .map((line) => line.trim())
    .filter(Boolean);
  const pairs = lines.map((line) => line.split(/=(.*)/, 2).map((part) => part.trim()));
  const claims: Record<string, string> = Object.fromEntries(pairs);
  const tenants = audience === "tenants";
  const problem = [
    role === undefined && provider.roles.some(named) && `There is already a role named ${name}.`,
    pairs.some(([claim, value]) => !claim || !value) && "Write each claim as name=value.",
    Object.keys(claims).length < pairs.length && "A role can name each claim once. Add a role for each value.",
    tenants && permissionsProblem(permissions.value),
  ].find(Boolean);
  return (
    <ActDialog
      title={role ? `Edit role ${name}` : "Add role"}
      verb="Save"
      problem={problem || unresolved}
      body={
        <>
          {role === undefined && (
            <TextField label="Name" value={typedName} required maxLength={63} hint="Lowercase letters, digits and hyphens." />
          )}
          <TextField
            label="Required claims"
            value={typedClaims}
            required
            rows={2}
            placeholder="groups=engineering"
            hint="One name=value per line. A person must match every line. A value that ends in * matches by prefix."
          />
          {tenants ? (
            <PermissionPicker value={permissions.value} onChange={(changed) => (permissions.value = changed)} />
          ) : (
            <SelectField label="Access" of={["viewer", "operator", "owner"]} value={operatorRole} />
          )}
          {conflict}
        </>
      }
      command={accountCommand(`${noun} role set`, [name || "NAME"], {
        claim: lines,
        allow: tenants && allowFlags(permissions.value),
        role: !tenants && operatorRole.value,
        ...ifVersion,
      })}
      {...saving(({ roles, ...latest }) => {
        const access = tenants ? { permissions: permissions.value.map(permissionMessage) } : { operatorRole: operatorRole.value };
        const saved = create(SSORoleSchema, { name, claims, ...access });
        return { ...latest, roles: roles.some(named) ? roles.map((other) => (named(other) ? saved : other)) : [...roles, saved] };
      }, `Saved role ${name}.`)}
    />
  );
}
