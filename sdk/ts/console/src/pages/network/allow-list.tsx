import { SettingsService } from "#sdk/gen/flotilla/v1/settings_pb.js";
import { api, identity } from "../../session.js";
import { openLoaded } from "../../ui/act.js";
import { accountCommand } from "../../ui/command.js";
import { ListEditor } from "./editor.js";

/** readAllowList reads the list of an API key, or of the tenant if the ID is empty. */
export async function readAllowList(keyId: string, signal?: AbortSignal) {
  const { allowList, callerAddress } = await api.unary(SettingsService.method.getAllowList, { keyId }, signal ? { signal } : {});
  return { entries: allowList?.ranges ?? [], version: allowList?.version ?? 0n, callerAddress };
}

/** editAllowList opens the editor for the list of an API key, or of the tenant if the ID is empty. */
export function editAllowList(keyId: string): void {
  const tenant = identity.value?.name ?? "";
  const title = `Edit the allow-list of ${keyId ? `API key ${keyId}` : tenant}`;
  openLoaded(
    title,
    (signal) => readAllowList(keyId, signal),
    (opened) => (
      <ListEditor
        title={title}
        label="Allowed addresses"
        owner={keyId || tenant}
        opened={opened}
        hint={`One IP address or CIDR range per line, such as 203.0.113.0/24. All other addresses are rejected. Your address is ${opened.callerAddress}.`}
        ifEmpty={keyId ? "With an empty list, the key works wherever the tenant allows." : "An empty list allows every address."}
        read={() => readAllowList(keyId)}
        save={({ entries, ...rest }) => api.unary(SettingsService.method.setAllowList, { keyId, ranges: entries, ...rest }, {})}
        command={({ entries, ifVersion, force }) =>
          accountCommand(`allowlist ${entries.length > 0 ? "set" : "clear"}`, entries, {
            key: keyId || undefined,
            "if-version": String(ifVersion),
            force,
          })
        }
      >
        {keyId !== "" && <p class="quiet">A key cannot widen its own list. That requires another admin credential, or the operator.</p>}
      </ListEditor>
    ),
  );
}
