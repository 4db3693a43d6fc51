import "./value.css";
import { useMemo } from "preact/hooks";
import { compare, type Line } from "../compare.js";
import { count, counted, size } from "../format.js";

/** Diff compares two values line by line. It pretty-prints JSON, and shows binary data as bytes. */
export function Diff({ before, after }: { before: Uint8Array; after: Uint8Array }) {
  const found = useMemo(() => compare(before, after), [before, after]);
  if (found === "same") {
    return <p class="quiet">No differences.</p>;
  }
  if (found === "apart") {
    return (
      <p class="quiet">
        There are too many differences to display: {size(before.length)} before, {size(after.length)} after.
      </p>
    );
  }
  return (
    <div class="value">
      <p class="quiet small">
        {counted(found.added, "line")} added, {count(found.removed)} removed{found.cut && " (truncated)"}
      </p>
      <div class="code diff" tabIndex={0}>
        {found.lines.map((line, i) => (
          <Row key={i} {...line} />
        ))}
      </div>
    </div>
  );
}

function Row({ sign, number, text: [head, changed, tail] }: Line) {
  const Tag = sign === "+" ? "ins" : sign === "-" ? "del" : "div";
  return (
    <Tag>
      <span class="line-number" aria-hidden="true">
        {number}
      </span>
      <span class="sign">{sign === "-" ? "−" : sign}</span>
      <bdi>
        {head}
        {changed && <mark>{changed}</mark>}
        {tail}
      </bdi>
    </Tag>
  );
}
