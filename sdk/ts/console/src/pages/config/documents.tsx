import { type ConfigDocument, type ConfigInfo, ConfigService } from "#sdk/gen/flotilla/v1/config_pb.js";
import { namespace, prefixesOf } from "../../access.js";
import { read } from "../../poll.js";
import { go, href, param } from "../../route.js";
import { api } from "../../session.js";
import { openDialog, useClose } from "../../ui/act.js";
import { Author, useAuthors } from "../../ui/author.js";
import { command } from "../../ui/command.js";
import { Dialog } from "../../ui/dialog.js";
import { Filter, Pager, Table, useListing } from "../../ui/list.js";
import { Card, Empty, Loaded, Page } from "../../ui/page.js";
import { Badge, Name, None, When } from "../../ui/values.js";
import { draftOf } from "./drafts.js";
import { Reach } from "./reach.js";

interface Listed {
  readonly rows: readonly { info: ConfigInfo; newest: ConfigDocument | undefined }[];
  readonly more: boolean;
}

export function Documents() {
  const authors = useAuthors();
  const listed = useListing<Listed>(["config-read"], async (window, signal, last) => {
    const { configs, more } = await read(ConfigService.method.listConfigs, window, signal);
    const rows = configs.map(async (info) => {
      const { name, newestVersion: version } = info;
      const known = last?.rows.find(({ newest }) => newest?.name === name && newest.version === version)?.newest;
      const request = { namespace: namespace.value, name, version, withoutBody: true };
      return { info, newest: known ?? (await api.call(ConfigService.method.getConfig, request, { signal })).document };
    });
    return { rows: await Promise.all(rows), more };
  });
  const tools = (
    <>
      <Filter label="Filter by name prefix" actions={["config-read"]} />
      {prefixesOf("config-publish").length > 0 && (
        <button type="button" class="primary" onClick={() => openDialog(<Naming />)}>
          New document
        </button>
      )}
    </>
  );
  return (
    <Page title="Configuration" lead="Configuration documents and their version history." tools={tools}>
      <Card flush>
        <Loaded of={listed}>
          {({ rows, more }) => (
            <>
              {rows.length === 0 ? (
                <Empty command={param("prefix") ? undefined : command("config publish", ["limits", "limits.yaml"])}>
                  {param("prefix") ? "No documents match this prefix." : "There are no documents here."}
                </Empty>
              ) : (
                <Table
                  label="Documents"
                  rows={rows}
                  keyOf={({ info }) => info.name}
                  columns={[
                    {
                      title: "Document",
                      cell: ({ info: { name } }) => (
                        <>
                          <a href={href("config", { name })}>
                            <Name of={name} />
                          </a>{" "}
                          {draftOf(name) && <Badge tone="warn">your draft</Badge>}
                        </>
                      ),
                    },
                    { title: "Served", cell: ({ info }) => <Served info={info} /> },
                    { title: "Last change", cell: ({ newest }) => <When at={newest?.publishTime} /> },
                    { title: "Author", minor: true, cell: ({ newest }) => <Author of={newest?.author ?? ""} authors={authors} /> },
                    { title: "Comment", minor: true, cell: ({ newest }) => (newest?.comment ? <Name of={newest.comment} /> : <None />) },
                  ]}
                />
              )}
              <Pager next={more ? rows.at(-1)?.info.name : undefined} />
            </>
          )}
        </Loaded>
      </Card>
    </Page>
  );
}

function Served({ info: { currentVersion, rollout } }: { info: ConfigInfo }) {
  return (
    <span class="row">
      {currentVersion === 0n ? "none yet" : `version ${currentVersion}`}
      {rollout && (
        <span class="config-rolling" data-tone="busy">
          version {String(rollout.version)} to <Reach of={rollout} />
        </span>
      )}
    </span>
  );
}

function Naming() {
  const onClose = useClose();
  const submit = (event: SubmitEvent & { currentTarget: HTMLFormElement }) => {
    event.preventDefault();
    go(href("config", { name: String(new FormData(event.currentTarget).get("name")).trim() }));
    onClose();
  };
  return (
    <Dialog title="New document" onClose={onClose}>
      <form class="stack" onSubmit={submit}>
        <label class="field">
          Name
          <input name="name" required maxLength={256} autocomplete="off" dir="auto" />
        </label>
        <div class="row end">
          <button type="button" onClick={onClose}>
            Cancel
          </button>
          <button type="submit" class="primary">
            Continue
          </button>
        </div>
      </form>
    </Dialog>
  );
}
