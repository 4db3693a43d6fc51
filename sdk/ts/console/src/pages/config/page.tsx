import { Page } from "../../ui/page.js";

export function ConfigPage() {
  return <Page title="Config" />;
}
