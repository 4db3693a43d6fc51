import { Page } from "../../ui/page.js";

export function TenantsPage() {
  return <Page title="Tenants" />;
}
