import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { useSignal } from "@preact/signals";
import { SettingsService } from "#sdk/gen/flotilla/v1/settings_pb.js";
import { type APIKey, TenantService } from "#sdk/gen/flotilla/v1/tenant_pb.js";
import { permissionMessage } from "#sdk/permission.js";
import { api } from "../../session.js";
import { ActDialog, ask, openDialog } from "../../ui/act.js";
import { accountCommand } from "../../ui/command.js";
import { CheckField, Fields, SelectField, TextField } from "../../ui/form.js";
import { Notice } from "../../ui/page.js";
import { allowFlags, defaultPermissions, PermissionPicker, permissionsProblem } from "../../ui/permissions.js";
import { Name } from "../../ui/values.js";
import { LastUse } from "./last-use.js";
import { LimitFields, useLimits } from "./limits.js";
import { Secret } from "./secret.js";

/** Both are in hours. */
const lifetimes: Readonly<Record<string, number>> = {
  Never: 0,
  "In 1 day": 24,
  "In 7 days": 168,
  "In 30 days": 720,
  "In 90 days": 2160,
  "In 1 year": 8760,
};
const overlaps: Readonly<Record<string, number>> = { "1 hour": 1, "24 hours": 24, "7 days": 168, "30 days": 720 };

const once = "Close this dialog and check the list. If it has a new key, rotate or revoke that key, because its secret is lost.";
const awsLabel = "Also create an AWS access key for SQS clients";

export const nameOf = ({ description, id }: APIKey) => description.trim() || id;

export function NewApiKey() {
  const [typed, lifetime, addresses, aws] = [useSignal(""), useSignal("Never"), useSignal(""), useSignal(false)];
  const permissions = useSignal(defaultPermissions);
  const [description, hours] = [typed.value.trim(), lifetimes[lifetime.value] ?? 0];
  const allowList = addresses.value.split(/[\s,]+/).filter(Boolean);
  const limits = useLimits();
  const create = async () => {
    const created = await api.unary(TenantService.method.createAPIKey, {
      description,
      allowList,
      ...limits.request,
      aws: aws.value,
      permissions: permissions.value.map(permissionMessage),
      ...(hours > 0 && { expireTime: timestampFromMs(Date.now() + hours * 3_600_000) }),
    });
    openDialog(<Secret of={created} />);
    return undefined;
  };
  return (
    <ActDialog
      title="New API key"
      verb="Create API key"
      body={
        <>
          <Fields>
            <TextField label="Description" value={typed} required placeholder="Who or what uses it" />
            <SelectField label="Expires" value={lifetime} of={Object.keys(lifetimes)} />
          </Fields>
          <PermissionPicker value={permissions.value} onChange={(value) => (permissions.value = value)} />
          <TextField label="Allowed IP addresses" value={addresses} hint="Optional. Separate addresses or CIDR ranges with commas." />
          <LimitFields of={limits} />
          <CheckField label={awsLabel} value={aws} />
        </>
      }
      problem={permissionsProblem(permissions.value) ?? limits.problem}
      command={accountCommand("key create", [], {
        description: description || undefined,
        allow: allowFlags(permissions.value),
        "allow-from": allowList,
        limit: limits.flags,
        expires: hours > 0 && `${hours}h`,
        aws: aws.value,
      })}
      once={once}
      run={create}
    />
  );
}

export function LimitApiKey({ of: key, own }: { of: APIKey; own: boolean }) {
  const limits = useLimits(key.limits);
  return (
    <ActDialog
      title={["Limits of API key “", <Name key="name" of={nameOf(key)} />, "”"]}
      verb="Save limits"
      body={
        <>
          <p>The key shares these limits with its tokens and replacements. A key with limits cannot create keys or change limits.</p>
          {own && <Notice tone="warn">You are signed in with this key, so you will need another credential to undo this.</Notice>}
          <LimitFields of={limits} />
        </>
      }
      problem={limits.problem}
      command={accountCommand("key update", [key.id], { limit: limits.flags })}
      said="The limits were saved."
      run={() => api.unary(SettingsService.method.updateAPIKey, { id: key.id, ...limits.request })}
    />
  );
}

export function RotateApiKey({ of: key, own }: { of: APIKey; own: boolean }) {
  const [overlap, aws] = [useSignal("24 hours"), useSignal(false)];
  const hours = overlaps[overlap.value] ?? 24;
  const rotate = async () => {
    const request = { id: key.id, overlap: { seconds: BigInt(hours * 3600) }, aws: aws.value };
    const rotated = await api.unary(TenantService.method.rotateAPIKey, request);
    openDialog(<Secret of={rotated} replaced={rotated.replaced} />);
    return undefined;
  };
  return (
    <ActDialog
      title={["Rotate API key “", <Name key="name" of={nameOf(key)} />, "”?"]}
      verb="Rotate API key"
      confirm={nameOf(key)}
      body={
        <>
          <p>This creates a key with the same access and limits. Switch your applications to it before the old key expires.</p>
          {own && <Notice tone="warn">You are signed in with this key.</Notice>}
          <SelectField
            label="Keep the old key valid for"
            value={overlap}
            of={Object.keys(overlaps)}
            hint="If it has leaked, revoke it after rotating."
          />
          <CheckField label={awsLabel} value={aws} />
        </>
      }
      command={accountCommand("key rotate", [key.id], { overlap: `${hours}h`, aws: aws.value })}
      once={once}
      run={rotate}
    />
  );
}

export function revokeApiKey(key: APIKey, own: boolean): void {
  ask({
    title: ["Revoke API key “", <Name key="name" of={nameOf(key)} />, "”?"],
    verb: "Revoke API key",
    confirm: nameOf(key),
    body: (
      <>
        <p>
          The key <span class="mono">{key.id}</span> stops working within two seconds, and push targets that were set with it are paused.{" "}
          Last recorded use: <LastUse of={key} />. This cannot be undone.
        </p>
        {own && <Notice tone="warn">You are signed in with this key, so you will be signed out.</Notice>}
      </>
    ),
    command: accountCommand("key revoke", [key.id]),
    applied: async () => !(await api.unary(TenantService.method.listAPIKeys, {})).apiKeys.some(({ id }) => id === key.id),
    said: [<Name key="name" of={nameOf(key)} />, " was revoked."],
    run: () => api.unary(TenantService.method.revokeAPIKey, { id: key.id }),
  });
}
