import { FlotillaError } from "./errors.js";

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

/** @internal Returns the parsed value. If it is invalid, throws an error whose message starts with `context`. */
export async function validated<Output>(schema: Schema<Output>, value: unknown, context: string): Promise<Output> {
  const result = await schema["~standard"].validate(value);
  if (result.issues) {
    const issues = result.issues.map(({ message, path }) => `${path?.length ? `${path.map(step).join(".")}: ` : ""}${message}`);
    throw FlotillaError.of(`${context}: ${issues.join("; ")}`, { reason: "INVALID_FIELD" });
  }
  return result.value;
}

/** Formats a segment of an issue's path, which is either a key or an object with a key. */
function step(part: unknown): string {
  return String(typeof part === "object" && part !== null && "key" in part ? part.key : part);
}
