import { Page } from "../../ui/page.js";

export function QueuesPage() {
  return <Page title="Queues" />;
}
