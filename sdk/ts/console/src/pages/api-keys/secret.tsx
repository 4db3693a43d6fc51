import type { APIKey, CreateAPIKeyResponse } from "#sdk/gen/flotilla/v1/tenant_pb.js";
import { moment, msOf } from "../../format.js";
import { useClose } from "../../ui/act.js";
import { Command } from "../../ui/command.js";
import { Dialog } from "../../ui/dialog.js";
import { Notice } from "../../ui/page.js";

/** Secret shows a new key once. Escape does not close it, because the key would be lost. */
export function Secret({
  of: { secret, aws },
  replaced,
}: {
  of: Pick<CreateAPIKeyResponse, "secret" | "aws">;
  replaced?: APIKey | undefined;
}) {
  const close = useClose();
  return (
    <Dialog title="Save your new API key">
      <Notice tone="warn">Copy the key now, and store it safely. It cannot be shown again.</Notice>
      <Command text={secret} label="Copy API key" />
      {aws && (
        <Command text={`AWS_ACCESS_KEY_ID=${aws.accessKeyId}\nAWS_SECRET_ACCESS_KEY=${aws.secretAccessKey}`} label="Copy AWS access key" />
      )}
      <p class="quiet">
        Use the API key to sign in to this console, or set it as <code>FLOTILLA_API_KEY</code> for the CLI.
        {replaced?.expireTime && ` The old key expires at ${moment(msOf(replaced.expireTime))}.`}
      </p>
      <div class="row end dialog-foot">
        <button type="button" class="primary" onClick={close}>
          I have saved it
        </button>
      </div>
    </Dialog>
  );
}
