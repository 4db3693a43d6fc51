import { Page } from "../../ui/page.js";

export function MapPage() {
  return <Page title="Map" />;
}
