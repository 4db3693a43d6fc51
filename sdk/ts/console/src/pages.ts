import type { FunctionComponent } from "preact";
import type { ActionName } from "#sdk/permission.js";
import { prefixesOf } from "./access.js";
import { ApiKeysPage } from "./pages/api-keys/page.js";
import { AuditPage } from "./pages/audit/page.js";
import { ConfigPage } from "./pages/config/page.js";
import { KeysPage } from "./pages/keys/page.js";
import { LocksPage } from "./pages/locks/page.js";
import { MapPage } from "./pages/map/page.js";
import { NamespacesPage } from "./pages/namespaces/page.js";
import { NetworkPage } from "./pages/network/page.js";
import { QueuesPage } from "./pages/queues/page.js";
import { SchedulesPage } from "./pages/schedules/page.js";
import { ServicesPage } from "./pages/services/page.js";
import { SSOPage } from "./pages/sso/page.js";
import { StatusPage } from "./pages/status/page.js";
import { TenantsPage } from "./pages/tenants/page.js";
import { TopPage } from "./pages/top/page.js";
import { TriggersPage } from "./pages/triggers/page.js";
import { UsagePage } from "./pages/usage/page.js";
import { audience } from "./session.js";
import type { IconName } from "./ui/icon.js";

export interface PageEntry {
  /** The page's name in the URL, which is also the name of its icon. */
  readonly name: IconName;
  readonly title: string;
  readonly View: FunctionComponent;
  /** Viewing the page requires one of these actions. Operators can view all operator pages. */
  readonly needs?: readonly ActionName[];
  /** Whether the page applies to the whole tenant. Such pages are listed under "Account". */
  readonly account?: boolean;
}

const ofTenants: readonly PageEntry[] = [
  { name: "keys", title: "Keys", View: KeysPage, needs: ["read"] },
  { name: "queues", title: "Queues", View: QueuesPage, needs: ["inspect", "queue-receive"] },
  { name: "locks", title: "Locks", View: LocksPage, needs: ["inspect", "lock"] },
  { name: "services", title: "Services", View: ServicesPage, needs: ["service-resolve"] },
  { name: "config", title: "Configuration", View: ConfigPage, needs: ["config-read"] },
  { name: "schedules", title: "Schedules", View: SchedulesPage, needs: ["inspect", "queue-send"] },
  { name: "triggers", title: "Triggers", View: TriggersPage, needs: ["inspect", "queue-send"] },
  { name: "namespaces", title: "Namespaces", View: NamespacesPage, needs: ["admin"], account: true },
  { name: "api-keys", title: "API keys", View: ApiKeysPage, needs: ["admin"], account: true },
  { name: "usage", title: "Usage", View: UsagePage, needs: ["admin"], account: true },
  { name: "top", title: "Live traffic", View: TopPage, needs: ["admin"], account: true },
  { name: "network", title: "Network", View: NetworkPage, needs: ["admin"], account: true },
  { name: "audit", title: "Audit log", View: AuditPage, needs: ["admin"], account: true },
  { name: "sso", title: "Single sign-on", View: SSOPage, needs: ["admin"], account: true },
];

const ofOperators: readonly PageEntry[] = [
  { name: "map", title: "Map", View: MapPage },
  { name: "status", title: "Status", View: StatusPage },
  { name: "tenants", title: "Tenants", View: TenantsPage },
  { name: "top", title: "Live traffic", View: TopPage },
  { name: "sso", title: "Single sign-on", View: SSOPage },
];

export const pages = audience === "tenants" ? ofTenants : ofOperators;

export function isAllowed({ needs }: PageEntry): boolean {
  return needs === undefined || prefixesOf(...needs).length > 0;
}
