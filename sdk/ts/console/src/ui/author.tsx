import { AdminService } from "#sdk/gen/flotilla/admin/v1/admin_pb.js";
import { TenantService } from "#sdk/gen/flotilla/v1/tenant_pb.js";
import { may } from "../access.js";
import { read, usePoll } from "../poll.js";
import { Icon } from "./icon.js";
import { Name } from "./values.js";

/** Authors maps the tenant's API key IDs to their descriptions. */
export type Authors = ReadonlyMap<string, string> | undefined;

/** useAuthors loads the descriptions if the credential has admin permission. An operator names the tenant. */
export function useAuthors(tenant?: string): Authors {
  const load = async (signal: AbortSignal) => {
    const { apiKeys } = tenant
      ? await read(AdminService.method.listAPIKeys, { tenant }, signal)
      : may("admin")
        ? await read(TenantService.method.listAPIKeys, {}, signal)
        : { apiKeys: [] };
    return new Map(apiKeys.map(({ id, description }) => [id, description]));
  };
  return usePoll(load, [], { everyMs: 60_000 }).value;
}

/** Author shows an audit log actor: a person by name, or an API key by its description if known. */
export function Author({ of, authors }: { of: string; authors: Authors }) {
  const [, id] = of.match(/^key:[^/]*\/(.*)$/) ?? [];
  return (
    <span class="author" title={of}>
      {/* Without the icon, an API key's description could be mistaken for a person's name. */}
      {id !== undefined && <Icon name="keys" />}
      <Name of={id === undefined ? of.replace(/^user:[^/]*\//, "") : authors?.get(id) || `key ${id}`} max={40} />
    </span>
  );
}
