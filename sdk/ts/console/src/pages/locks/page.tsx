import { Page } from "../../ui/page.js";

export function LocksPage() {
  return <Page title="Locks" />;
}
