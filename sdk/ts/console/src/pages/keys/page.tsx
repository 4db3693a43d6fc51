import "./keys.css";
import { prefixesOf } from "../../access.js";
import { count } from "../../format.js";
import { param } from "../../route.js";
import { unspell } from "../../text.js";
import { openDialog } from "../../ui/act.js";
import { command } from "../../ui/command.js";
import { Filter, shownPrefix } from "../../ui/list.js";
import { Card, Empty, Loaded, Page } from "../../ui/page.js";
import { Name } from "../../ui/values.js";
import { NewKey } from "./actions.js";
import { bytesOf, type Path, pathOf } from "./folder.js";
import { KeyDetails } from "./key.js";
import { KeyTree } from "./tree.js";
import { isPartial, useTree } from "./use-tree.js";

/** The maximum key length, which a URL parameter may exceed. */
const keyBytesMax = 4096;

export function KeysPage() {
  const root = pathOf(unspell(shownPrefix(["read"])).subarray(0, keyBytesMax));
  const chosen = pathOf(unspell(param("key")).subarray(0, keyBytesMax));
  return (
    <Page
      title="Keys"
      lead="Slashes group keys into folders. A dot marks keys that changed while this page was open."
      tools={
        <>
          <Filter label="Filter by key prefix" actions={["read"]} />
          {prefixesOf("write").length > 0 && (
            <button type="button" class="primary" onClick={() => openDialog(<NewKey prefix={shownPrefix(["write"])} />)}>
              New key
            </button>
          )}
        </>
      }
    >
      <div class="keys">
        <Folders key={root} root={root} chosen={chosen} />
        {chosen === "" ? (
          <Card>
            <Empty>Select a key to see its value, lease and history.</Empty>
          </Card>
        ) : (
          <KeyDetails key={chosen} name={bytesOf(chosen)} />
        )}
      </div>
    </Page>
  );
}

function Folders({ root, chosen }: { root: Path; chosen: Path }) {
  const tree = useTree(root, chosen);
  const { value } = tree.listed;
  const isEmpty = value?.folders.get(root)?.children.length === 0 && !tree.opened.get(root)?.length;
  return (
    <Card
      flush
      title={root === "" ? "All keys" : <Name of={bytesOf(root)} max={40} />}
      tools={value && <span class="quiet small">{isPartial(value) ? "Loading more…" : `at revision ${count(value.revision)}`}</span>}
    >
      <Loaded of={tree.listed}>
        {(listed) =>
          !isEmpty ? (
            <KeyTree tree={tree} listed={listed} chosen={chosen} />
          ) : root === "" ? (
            <Empty command={command("kv put", ["greeting", "hello"])}>There are no keys yet.</Empty>
          ) : (
            <Empty>No keys match this prefix.</Empty>
          )
        }
      </Loaded>
    </Card>
  );
}
