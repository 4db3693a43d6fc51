// Applies a change of a typed value to its stored JSON. The Go and Python SDKs use the same rules.
import { invalid } from "./errors.js";
import { tokens } from "./json.js";

/** A JSON value in which each string, number and literal is its original text. */
type Tree = string | Tree[] | Members;
type Members = Map<string, Tree>;

/**
 * Applies the difference between `before` and `after` to `stored`. Everything else keeps its text, including the
 * members that the type does not have. All three must be valid JSON.
 */
export function mergeJson(stored: string, before: string, after: string): string {
  return textOf(merge(treeOf(stored), treeOf(before), treeOf(after), "the value"));
}

function merge(stored: Tree, before: Tree | undefined, after: Tree, name: string): Tree {
  if (stored instanceof Map && after instanceof Map && (before === undefined || before instanceof Map)) {
    return mergeObjects(stored, before ?? new Map(), after);
  }
  if (equal(before, after)) {
    return stored;
  }
  const arrays = Array.isArray(stored) && Array.isArray(before) && Array.isArray(after);
  return arrays && stored.length === before.length ? mergeArrays(inOrderOf(before, stored), before, after, name) : after;
}

function mergeObjects(stored: Members, before: Members, after: Members): Members {
  const merged = new Map([...stored].filter(([name]) => after.has(name) || !before.has(name)));
  for (const [name, value] of after) {
    const old = stored.get(name);
    if (old !== undefined) {
      merged.set(name, merge(old, before.get(name), value, JSON.stringify(name)));
    } else if (value !== "null" || before.get(name) !== "null") {
      merged.set(name, value); // also a default, because the next read may compute another
    }
  }
  return merged;
}

interface Element {
  readonly value: Tree;
  readonly key: string;
  /** The stored text of an old element, or the result for a new element. */
  stored: Tree;
  unchanged: boolean;
}

/** Reorders the stored elements as the schema has done, for example by sorting them. */
function inOrderOf(before: Tree[], stored: Tree[]): Tree[] {
  const element = (value: Tree): Element => {
    const isString = typeof value === "string" && value.startsWith('"'); // other languages escape other characters
    return { value, key: isString ? JSON.stringify(JSON.parse(value)) : textOf(value, true), stored: value, unchanged: false };
  };
  const [olds, news] = [stored.map(element), before.map(element)];
  matchUnchanged(olds, news);
  const others = olds.filter(({ unchanged }) => !unchanged).reverse();
  return news.map((one) => (one.unchanged ? one : (others.pop() as Element)).stored);
}

/**
 * Finds the stored element of each element of `after`. Unchanged elements may have moved. A changed element must be in
 * the same place among the unchanged elements, and resemble its old value.
 */
function mergeArrays(stored: Tree[], before: Tree[], after: Tree[], name: string): Tree[] {
  const element = (value: Tree, text = value): Element => ({ value, key: textOf(value, true), stored: text, unchanged: false });
  const [olds, news] = [before.map((value, i) => element(value, stored[i])), after.map((value) => element(value))];
  matchUnchanged(olds, news);

  const hidesData = (old: Element) => typeof old.stored !== "string" && hides(old.stored, old.value);
  const survivors = byKey(olds.length === news.length ? [] : olds.filter((old) => old.unchanged));
  const added = changedByPlace(news);
  const allAdded = added.flat();
  for (const [place, removed] of changedByPlace(olds).entries()) {
    const here = added[place] ?? [];
    for (const [n, old] of removed.entries()) {
      const hasTwin = survivors.get(old.key)?.some((twin) => !equal(twin.stored, old.stored) && (hidesData(old) || hidesData(twin)));
      const edited = here.length === removed.length ? here[n] : undefined;
      if (!hasTwin && edited && similar(old.value, edited.value)) {
        edited.stored = merge(old.stored, old.value, edited.value, name);
      } else if (hasTwin || (hidesData(old) && (here.length > 0 || allAdded.some(({ value }) => similar(old.value, value))))) {
        const advice = "add those fields to the schema, or change, add and remove elements in separate updates";
        throw invalid(`cannot tell whether an element of ${name} with unknown fields was changed or replaced: ${advice}`);
      }
    }
  }
  return news.map(({ stored }) => stored);
}

function matchUnchanged(olds: Element[], news: Element[]): void {
  const match = (old: Element | undefined, element: Element) => {
    if (old?.key === element.key) {
      [old.unchanged, element.unchanged, element.stored] = [true, true, old.stored];
    }
  };
  for (const [i, element] of olds.length === news.length ? news.entries() : []) {
    match(olds[i], element);
  }
  const free = byKey(olds.filter((old) => !old.unchanged).reverse());
  for (const element of news.filter(({ unchanged }) => !unchanged)) {
    match(free.get(element.key)?.pop(), element);
  }
}

function byKey(elements: Element[]): Map<string, Element[]> {
  const groups = new Map(elements.map(({ key }) => [key, [] as Element[]]));
  for (const element of elements) {
    groups.get(element.key)?.push(element);
  }
  return groups;
}

/** Groups the changed elements by the number of unchanged elements that come first. */
function changedByPlace(elements: Element[]): Element[][] {
  const places: Element[][] = [[]];
  for (const element of elements) {
    if (element.unchanged) {
      places.push([]);
    } else {
      places.at(-1)?.push(element);
    }
  }
  return places;
}

/** Reports whether `after` looks like an edit of `before`: they differ in one member, or in at most half of them. */
function similar(before: Tree, after: Tree): boolean {
  if (!(before instanceof Map && after instanceof Map)) {
    return Array.isArray(before) && Array.isArray(after);
  }
  const same = [...after].filter(([name, value]) => equal(before.get(name), value)).length;
  return new Set([...before.keys(), ...after.keys()]).size - same <= Math.max(1, same);
}

/** Reports whether `stored` has members or digits that its decoded form lacks. */
function hides(stored: Tree, before: Tree | undefined): boolean {
  if (stored instanceof Map && before instanceof Map) {
    return [...stored].some(([name, value]) => hides(value, before.get(name)));
  }
  if (Array.isArray(stored) && Array.isArray(before)) {
    return stored.some((value, i) => hides(value, before[i]));
  }
  return before === undefined || (digitsOf(before) !== "" && digitsOf(stored) !== digitsOf(before));
}

/** Returns the significant digits of a number, or "" for any other value. */
function digitsOf(tree: Tree): string {
  const [mantissa = ""] = typeof tree === "string" ? (/^-?[\d.]+/.exec(tree) ?? []) : [];
  return /[1-9](\d*[1-9])?/.exec(mantissa.replace(".", ""))?.[0] ?? "";
}

function equal(a: Tree | undefined, b: Tree): boolean {
  return a !== undefined && textOf(a, true) === textOf(b, true);
}

function treeOf(text: string): Tree {
  const rest = (text.match(tokens) ?? []).reverse();
  const next = (): Tree => {
    const token = rest.pop() as string;
    if (token !== "[" && token !== "{") {
      return token;
    }
    const parts: Tree[] | Members = token === "[" ? [] : new Map();
    for (let part = next(); part !== "]" && part !== "}"; part = next()) {
      if (Array.isArray(parts)) {
        parts.push(part);
      } else {
        parts.set(JSON.parse(part as string), next());
      }
    }
    return parts;
  };
  return next();
}

function textOf(tree: Tree, sorted = false): string {
  if (tree instanceof Map) {
    const members = [...tree].map(([name, value]) => `${JSON.stringify(name)}:${textOf(value, sorted)}`);
    return `{${(sorted ? members.sort() : members).join(",")}}`;
  }
  return typeof tree === "string" ? tree : `[${tree.map((value) => textOf(value, sorted)).join(",")}]`;
}
