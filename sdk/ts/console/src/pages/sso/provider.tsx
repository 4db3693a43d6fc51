import { create } from "@bufbuild/protobuf";
import { durationFromMs } from "@bufbuild/protobuf/wkt";
import { useSignal } from "@preact/signals";
import { type GetSSOProviderResponse, SSOCompatibilitySchema, type SSOProvider, SSOService } from "#sdk/gen/flotilla/v1/sso_pb.js";
import { msOf, span } from "../../format.js";
import { api } from "../../session.js";
import { ActDialog, ask, openDialog } from "../../ui/act.js";
import { accountCommand, Command } from "../../ui/command.js";
import { bound, CheckField, Fields, TextField } from "../../ui/form.js";
import { Card, Facts, Notice } from "../../ui/page.js";
import { Name } from "../../ui/values.js";
import { mergeField, noun, readProvider, useEdit } from "./edit.js";

const hourMs = 3_600_000;
const lifetimeOf = (provider: SSOProvider | undefined) => (provider?.sessionLifetime ? msOf(provider.sessionLifetime) : 12 * hourMs);

export function Provider({ settings }: { settings: GetSSOProviderResponse }) {
  const { provider, redirectUri, version } = settings;
  const edit = () => openDialog(<ProviderForm settings={settings} />);
  if (provider === undefined) {
    return (
      <Card title="Single sign-on is off">
        <p>
          First, create a web application in your OpenID Connect provider, such as Okta, Entra ID, Google or Keycloak. Give it this redirect
          URI:
        </p>
        <Command text={redirectUri} label="Copy URI" />
        <p>Then enter the application's client ID and secret here, and add a role.</p>
        <div class="row">
          <button type="button" class="primary" onClick={edit}>
            Set up provider
          </button>
        </div>
      </Card>
    );
  }
  const remove = () =>
    ask({
      title: "Turn off single sign-on?",
      body: "This deletes the provider and its roles, and signs out everyone who signed in through it. Other credentials keep working.",
      verb: "Turn off",
      confirm: new URL(provider.issuer).hostname,
      command: accountCommand(`${noun} delete`),
      applied: async () => (await readProvider()).provider === undefined,
      said: "Turned off single sign-on.",
      run: () => api.unary(SSOService.method.deleteSSOProvider, { ifVersion: version }),
    });
  return (
    <Card
      title="Provider"
      tools={
        <>
          <button type="button" onClick={edit}>
            Edit provider
          </button>
          <button type="button" class="destructive" onClick={remove}>
            Turn off
          </button>
        </>
      }
    >
      {settings.needsClientSecret && (
        <Notice tone="bad">Nobody can sign in, because the client secret was not restored. Edit the provider to enter it.</Notice>
      )}
      {settings.keepsNamespaces && (
        <Notice tone="warn">People cannot delete namespaces, because the credential that last changed these settings cannot.</Notice>
      )}
      <Facts
        of={{
          Issuer: <Name of={provider.issuer} max={512} />,
          "Client ID": <Name of={provider.clientId} max={256} />,
          "Redirect URI": <Name of={redirectUri} max={1000} />,
          "Additional scopes": provider.scopes.join(" "),
          "Omitted scopes": omittedOf(provider),
          "Claims from": skipsOf(provider) ? "ID token" : "ID token and UserInfo",
          "Name claim": <Name of={provider.nameClaim} />,
          "Session lifetime": span(lifetimeOf(provider)),
        }}
      />
    </Card>
  );
}

function describe(p: SSOProvider): string {
  return `Issuer: ${p.issuer}\nClient ID: ${p.clientId}\nScopes: ${p.scopes.join(" ")}\nOmitted scopes: ${omittedOf(p)}\nSkip UserInfo: ${skipsOf(p)}\nName claim: ${p.nameClaim}\nSession hours: ${lifetimeOf(p) / hourMs}\n`;
}

/** These fields are merged as one, because a secret belongs to one client of one issuer. */
const clientOf = (p: SSOProvider | undefined) => ({ issuer: p?.issuer ?? "", id: p?.clientId ?? "", secret: "" });
const scopesOf = (p: SSOProvider | undefined) => p?.scopes.join(" ") ?? "";
const omittedOf = (p: SSOProvider | undefined) => p?.compatibility?.omitScopes.join(" ") ?? "";
const skipsOf = (p: SSOProvider | undefined) => p?.compatibility?.skipUserinfo ?? false;
const wordsIn = (text: string) => text.split(/[\s,]+/).filter(Boolean);
const nameClaimOf = (p: SSOProvider | undefined) => p?.nameClaim ?? "email";
const hoursOf = (p: SSOProvider | undefined) => String(lifetimeOf(p) / hourMs);

function ProviderForm({ settings }: { settings: GetSSOProviderResponse }) {
  const { provider: seen, needsClientSecret } = settings;
  const client = useSignal(clientOf(seen));
  const part = (name: keyof typeof client.value) => bound(client.value[name], (text) => (client.value = { ...client.value, [name]: text }));
  const [issuer, clientId, secret] = [part("issuer"), part("id"), part("secret")];
  const scopes = useSignal(scopesOf(seen));
  const omitted = useSignal(omittedOf(seen));
  const skips = useSignal(skipsOf(seen));
  const nameClaim = useSignal(nameClaimOf(seen));
  const hours = useSignal(hoursOf(seen));
  const fields = [
    mergeField(client, clientOf),
    mergeField(scopes, scopesOf),
    mergeField(omitted, omittedOf),
    mergeField(skips, skipsOf),
    mergeField(nameClaim, nameClaimOf),
    mergeField(hours, hoursOf),
  ];
  const { base: provider, ifVersion, conflict, unresolved, saving } = useEdit(settings, describe, fields);
  const draft = {
    issuer: issuer.value.trim(),
    clientId: clientId.value.trim(),
    scopes: wordsIn(scopes.value),
    nameClaim: nameClaim.value.trim(),
  };
  const compatibility = create(SSOCompatibilitySchema, { omitScopes: wordsIn(omitted.value), skipUserinfo: skips.value });
  const lifetime = Number(hours.value);
  const sessionLifetime = durationFromMs(Number.isFinite(lifetime * hourMs) ? Math.round(lifetime * hourMs) : 0);
  const replaces = provider !== undefined && (draft.issuer !== provider.issuer || draft.clientId !== provider.clientId);
  const needsSecret = provider === undefined || replaces || needsClientSecret;
  return (
    <ActDialog
      title={provider ? "Edit provider" : "Set up provider"}
      verb="Save"
      {...(replaces && { confirm: new URL(provider.issuer).hostname })}
      problem={lifetime >= 0.25 && lifetime <= 720 ? unresolved : "The session lifetime must be 0.25 to 720 hours."}
      body={
        <>
          <TextField label="Issuer URL" value={issuer} required placeholder="https://id.example.com" />

          <TextField label="Client ID" value={clientId} required />
          <TextField
            label="Client secret"
            value={secret}
            secret
            required={needsSecret}
            hint={needsSecret ? "Stored encrypted, and never shown again." : "Leave empty to keep the secret."}
          />

          <Fields>
            <TextField label="Additional scopes" value={scopes} hint="Okta requires the scope “groups”." />
            <TextField label="Omitted scopes" value={omitted} hint="Any of email, profile and offline_access." />
          </Fields>
          <Fields>
            <TextField label="Name claim" value={nameClaim} hint="Shown in the audit log." />
            <TextField label="Session lifetime" value={hours} required hint="In hours." />
          </Fields>
          <CheckField label="Skip UserInfo" value={skips} hint="Takes claims only from the ID token, for providers such as AD FS." />
          {replaces && <Notice tone="warn">Changing the issuer or client ID signs everyone out.</Notice>}
          {conflict}
        </>
      }
      command={accountCommand(`${noun} set`, [], {
        issuer: draft.issuer || "URL",
        "client-id": draft.clientId || "ID",
        "client-secret-file": (needsSecret || secret.value !== "") && "secret.txt",
        scopes: draft.scopes.length + (provider?.scopes.length ?? 0) > 0 && draft.scopes.join(","),
        "omit-scopes": (compatibility.omitScopes.length > 0 || omittedOf(provider) !== "") && compatibility.omitScopes.join(","),
        "skip-userinfo": skips.value,
        "skip-userinfo=false": !skips.value && skipsOf(provider),
        "name-claim": draft.nameClaim,
        "session-lifetime": `${lifetime}h`,
        ...ifVersion,
      })}
      {...saving((latest) => ({ ...latest, ...draft, compatibility, sessionLifetime }), "Saved the provider.", secret.value)}
    />
  );
}
