// A three-way merge by line number. Applying a patch would search for its context, and could change a similar block elsewhere.
import { diffArrays } from "diff";

/** An Edit replaces the original's lines from `start` up to, but not including, `end`. */
interface Edit {
  readonly start: number;
  end: number;
  readonly lines: string[];
}

/** Limits the time that a comparison takes. */
const maxEditLength = 1000;

function editsOf(original: string[], changed: string): Edit[] | undefined {
  const parts = diffArrays(original, changed.split("\n"), { maxEditLength });
  const edits: Edit[] = [];
  let at = 0;
  for (const { added, removed, value } of parts ?? []) {
    const [start, last] = [at, edits.at(-1)];
    at += added ? 0 : value.length;
    if (!added && !removed) {
      continue;
    }
    const lines = added ? value : [];
    if (last?.end === start) {
      last.end = at;
      last.lines.push(...lines);
    } else {
      edits.push({ start, end: at, lines });
    }
  }
  return parts && edits;
}

/** merge returns the text with both sets of changes, or undefined if they overlap, are adjacent, or are too many to compare. */
export function merge(original: string, mine: string, theirs: string): string | undefined {
  const lines = original.split("\n");
  const [myEdits, theirEdits] = [editsOf(lines, mine), editsOf(lines, theirs)];
  if (myEdits === undefined || theirEdits === undefined) {
    return undefined;
  }
  // Apply the edits in reverse order, so that the remaining line numbers stay valid.
  let applied: Edit | undefined;
  for (const edit of [...myEdits, ...theirEdits].sort((a, b) => b.start - a.start)) {
    if (applied === undefined || edit.end < applied.start) {
      lines.splice(edit.start, edit.end - edit.start, ...edit.lines);
      applied = edit;
    } else if (JSON.stringify(edit) !== JSON.stringify(applied)) {
      return undefined;
    }
  }
  return lines.join("\n");
}
