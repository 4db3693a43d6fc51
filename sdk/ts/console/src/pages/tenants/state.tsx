import { type Tenant, TenantState } from "#sdk/gen/flotilla/admin/v1/admin_pb.js";
import { Badge } from "../../ui/values.js";

export function StateBadge({ of: { state, restoring } }: { of: Tenant }) {
  if (restoring) {
    return <Badge tone="busy">being restored</Badge>;
  }
  if (state === TenantState.DELETING) {
    return <Badge tone="bad">being deleted</Badge>;
  }
  return state === TenantState.SUSPENDED ? (
    <Badge tone="warn" icon="paused">
      suspended
    </Badge>
  ) : (
    <Badge tone="good">active</Badge>
  );
}
