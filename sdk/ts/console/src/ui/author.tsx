import { TenantService } from "#sdk/gen/flotilla/v1/tenant_pb.js";
import { may } from "../access.js";
import { usePoll } from "../poll.js";
import { api } from "../session.js";
import { Icon } from "./icon.js";
import { Name } from "./values.js";

/** Authors maps the tenant's API key IDs to their descriptions. */
export type Authors = ReadonlyMap<string, string> | undefined;

/** useAuthors loads the descriptions if the credential has admin permission. */
export function useAuthors(): Authors {
  const load = async (signal: AbortSignal) => {
    const { apiKeys } = may("admin") ? await api.unary(TenantService.method.listAPIKeys, {}, { signal }) : { apiKeys: [] };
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
