import { FlotillaError } from "#sdk/errors.js";
import { SSOService } from "#sdk/gen/flotilla/v1/sso_pb.js";
import { useRead } from "../../poll.js";
import { audience } from "../../session.js";
import { Empty, Loaded, Page } from "../../ui/page.js";
import { Provider } from "./provider.js";
import { Roles } from "./roles.js";
import { Sessions } from "./sessions.js";

export function SSOPage() {
  const polled = useRead(SSOService.method.getSSOProvider, {}, { everyMs: 5000 });
  const notOwner = audience === "operators" && polled.error instanceof FlotillaError && polled.error.reason === "PERMISSION_DENIED";
  return (
    <Page
      title="Single sign-on"
      lead={`${audience === "tenants" ? "People" : "Operators"} sign in with your identity provider. Roles give them access based on their claims, such as groups.`}
    >
      {notOwner ? (
        <Empty>This page requires the owner role. Sign-in links are read-only, and so is an operator token after a reload.</Empty>
      ) : (
        <Loaded of={polled}>
          {(settings) => (
            <>
              <Provider settings={settings} />
              {settings.provider && <Roles provider={settings.provider} version={settings.version} />}
              {settings.provider && <Sessions />}
            </>
          )}
        </Loaded>
      )}
    </Page>
  );
}
