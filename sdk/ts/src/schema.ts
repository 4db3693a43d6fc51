import { FlotillaError, invalid } from "./errors.js";
import { json, parseText } from "./json.js";

/** A validator that implements Standard Schema (standardschema.dev), such as a Zod or Valibot schema. */
export interface Schema<Output, Input = unknown> {
  readonly "~standard": {
    /** The version of the Standard Schema. */
    readonly version: 1;
    /** Validates a value, and returns the parsed value or a list of issues. */
    readonly validate: (value: unknown) => SchemaResult<Output> | Promise<SchemaResult<Output>>;
    /** Used only for type inference. It does not exist at run time. */
    readonly types?:
      | {
          /** The input type. */
          readonly input?: Input;
          /** The output type. */
          readonly output: Output;
        }
      | undefined;
  };
}

/** The result of validation. */
export type SchemaResult<Output> =
  | {
      /** The parsed value. */
      readonly value: Output;
      readonly issues?: undefined;
    }
  | {
      /** The validation errors. */
      readonly issues: readonly {
        /** A human-readable description. */
        readonly message: string;
        /** The path to the invalid field, from the root. */
        readonly path?: readonly unknown[] | undefined;
      }[];
    };

/**
 * @internal Validates a value that was just parsed from JSON, and returns the schema's output. If it is invalid, throws
 * an error whose message starts with `context`.
 */
export async function validated<Output>(schema: Schema<Output>, value: unknown, context: string): Promise<Output> {
  return (await accepted(schema, value, context)).output;
}

/** @internal Encodes a value, and returns it as a read would. Throws unless that read returns an equal value. */
export async function encodeTyped<Output>(
  schema: Schema<Output>,
  value: unknown,
  context: string,
): Promise<{ text: string; output: Output }> {
  let text: string;
  try {
    text = json(value ?? null);
  } catch (error) {
    throw invalid(`${context}: ${(error as Error).message}`, undefined, error);
  }
  const { input, output } = await accepted(schema, parseText(text), context);
  if (!same(value, input)) {
    // The schema may convert both forms to the same output, or describe only the JSON form.
    const direct = await schema["~standard"].validate(value);
    if (!direct.issues && !same(direct.value, output, value)) {
      throw invalid(`${context}: it would be read back as a different value: give each Date and bigint its own type in the schema`);
    }
  }
  return { text, output };
}

/** @internal Compares values deeply. It skips defaults, which can be random: members that both have, but `given` lacks. */
export function same(a: unknown, b: unknown, given: unknown = a): boolean {
  if (!isObject(a) || !isObject(b)) {
    const bothFunctions = typeof a === "function" && typeof b === "function";
    return (a ?? null) === (b ?? null) || bothFunctions || (typeof a === "number" && typeof b === "bigint" && String(a) === String(b));
  }
  if (a instanceof Date || b instanceof Date) {
    return Object.is(a.valueOf(), b.valueOf());
  }
  return Object.keys({ ...a, ...b }).every((name) => {
    const isDefault = isObject(given) && given[name] === undefined && a[name] !== undefined && b[name] !== undefined;
    return isDefault || same(a[name], b[name], isObject(given) ? given[name] : null);
  });
}

type Members = Record<string, unknown>;

function isObject(value: unknown): value is Members {
  return typeof value === "object" && value !== null;
}

/**
 * JSON has no dates, bigints or undefined, and a Standard Schema does not say where it expects them. So wherever the
 * schema rejects a value that can stand for one of them, this converts the value in place, and validates again.
 */
async function accepted<Output>(schema: Schema<Output>, value: unknown, context: string): Promise<{ input: unknown; output: Output }> {
  const root = { value };
  const converted = new Set<string>();
  let firstIssues: string | undefined;
  for (;;) {
    const result = await schema["~standard"].validate(root.value);
    if (!result.issues) {
      return { input: root.value, output: result.value };
    }
    const before = converted.size;
    const issues = result.issues.map(({ message, path = [] }) => {
      const names = path.map(step);
      const holder = ["value", ...names].slice(0, -1).reduce<unknown>((part, name) => (isObject(part) ? part[name] : undefined), root);
      const [name, id] = [names.at(-1) ?? "value", JSON.stringify(names)];
      if (isObject(holder) && Object.hasOwn(holder, name) && !converted.has(id) && convert(holder, name)) {
        converted.add(id);
      }
      return `${names.length > 0 ? `${names.join(".")}: ` : ""}${message}`;
    });
    firstIssues ??= issues.join("; ");
    if (converted.size === before) {
      throw FlotillaError.of(`${context}: ${firstIssues}`, { reason: "INVALID_FIELD" });
    }
  }
}

/** Replaces a member with its other meaning, and reports whether it has one. */
function convert(holder: Members, name: string): boolean {
  const value = holder[name];
  if (value === null) {
    holder[name] = undefined;
  } else if (typeof value === "number" && Number.isInteger(value)) {
    holder[name] = BigInt(value);
  } else if (typeof value === "bigint" && String(Number(value)) === String(value)) {
    holder[name] = Number(value);
  } else {
    return convertDates(holder, name);
  }
  return true;
}

const timestamp = /^(\d{4}|[-+]\d{6})-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[-+]\d\d:\d\d)$/;

/** Converts all timestamps in a member, because a union reports only its own path. */
function convertDates(holder: Members, name: string): boolean {
  const value = holder[name];
  if (typeof value === "string" && timestamp.test(value)) {
    holder[name] = new Date(value);
    return true;
  }
  return isObject(value) && Object.keys(value).filter((inner) => convertDates(value, inner)).length > 0;
}

/** Formats a segment of an issue's path, which is either a key or an object with a key. */
function step(part: unknown): string {
  return String(isObject(part) && "key" in part ? part["key"] : part);
}
