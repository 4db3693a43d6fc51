import { SettingsService } from "#sdk/gen/flotilla/v1/settings_pb.js";
import { useRead } from "../../poll.js";
import { api } from "../../session.js";
import { ask } from "../../ui/act.js";
import { accountCommand } from "../../ui/command.js";
import { Card, Loaded } from "../../ui/page.js";

const effect = (on: boolean) =>
  on
    ? "Nobody can delete this tenant until protection is turned off."
    : "An operator can delete this tenant, unless it has a protected namespace.";

export function TenantProtection() {
  const tenant = useRead(SettingsService.method.getTenant, {}, { everyMs: 10_000 });
  return (
    <Card title="Deletion protection for the tenant">
      <Loaded of={tenant}>
        {({ name, deletionProtection: on }) => (
          <div class="page-head">
            <p>
              <strong>{on ? "On." : "Off."}</strong> {effect(on)}
            </p>
            <button type="button" onClick={() => setProtection(name, !on)}>
              {on ? "Unprotect the tenant" : "Protect the tenant"}
            </button>
          </div>
        )}
      </Loaded>
    </Card>
  );
}

function setProtection(name: string, on: boolean): void {
  ask({
    title: `Turn ${on ? "on" : "off"} deletion protection for tenant ${name}?`,
    verb: on ? "Protect" : "Unprotect",
    body: <p>{effect(on)}</p>,
    command: accountCommand(on ? "tenant protect" : "tenant unprotect"),
    said: `Tenant ${name} is ${on ? "now" : "no longer"} protected.`,
    run: () => api.unary(SettingsService.method.updateTenant, { deletionProtection: on }),
  });
}
