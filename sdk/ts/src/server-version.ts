import type { Message } from "@bufbuild/protobuf";
import { Code } from "@connectrpc/connect";
import type { CallOptions } from "./call.js";
import { FlotillaError, QuotaError, serverTooOld, UnavailableError } from "./errors.js";
import type { PublishConfigRequest } from "./gen/flotilla/v1/config_pb.js";
import type { TxnRequest } from "./gen/flotilla/v1/kv_pb.js";
import type { PeekMessagesRequest, SendMessagesRequest } from "./gen/flotilla/v1/queue_pb.js";
import type { CreateAPIKeyRequest, CreateNamespacesRequest, SetOriginsRequest } from "./gen/flotilla/v1/tenant_pb.js";

/** @internal Reports whether a server older than 0.5.0 would accept a request and ignore a part of it. */
export function needsServerCheck(request: Message | undefined): boolean {
  switch (request?.$typeName.slice("flotilla.v1.".length, -"Request".length)) {
    case "SetQueue":
    case "UpdateAPIKey":
      return true;
    case "CreateAPIKey": {
      const { allowList, limits } = request as CreateAPIKeyRequest;
      return allowList.length > 0 || limits !== undefined;
    }
    case "CreateNamespaces":
      return (request as CreateNamespacesRequest).deletionProtection;
    case "SetIssuer":
    case "DeleteIssuer":
    case "SetOrigins":
      return (request as SetOriginsRequest).ifVersion !== undefined;
    case "PublishConfig":
    case "RollbackConfig":
      return (request as PublishConfigRequest).replacesRollout !== 0n;
    case "PeekMessages":
      return (request as PeekMessagesRequest).delayed;
    case "SendMessages":
      return (request as SendMessagesRequest).messages.some((message) => message.replace);
    case "Txn": {
      const { success, failure } = request as TxnRequest;
      return [success, failure].some((steps) => steps.some((step) => needsServerCheck(step.operation.value)));
    }
    default:
      return false;
  }
}

/** Reports whether a probe's error shows that the server is too old, or says nothing about its version. */
function failsCheck(error: unknown): boolean {
  const inconclusive = !(error instanceof FlotillaError) || error instanceof UnavailableError || error instanceof QuotaError;
  return inconclusive || ["UNIMPLEMENTED", "UNAUTHENTICATED", "CLOSED"].includes(error.reason);
}

/**
 * @internal Throws `UNIMPLEMENTED` if the server would ignore a feature that was added together with ListGroups.
 * `probe` is such a call without a queue, which a newer server rejects for another reason.
 */
export async function checkQueueControls(feature: string, probe: Promise<unknown>): Promise<void> {
  try {
    await probe;
  } catch (error) {
    if (error instanceof FlotillaError && (error.reason === "UNIMPLEMENTED" || Object(error.cause).code === Code.Unimplemented)) {
      const advice = error.reason === "UNIMPLEMENTED" ? error.message : "upgrade the cluster";
      throw FlotillaError.of(`the server does not support ${feature}: ${advice}`, { reason: "UNIMPLEMENTED", cause: error });
    }
    if (failsCheck(error)) {
      throw error;
    }
  }
}

/** @internal Checks that the server is 0.5.0 or later. After one success, it does not check again. */
export class ServerCheck {
  passed = false;
  readonly #probe: (namespace: string, options: CallOptions) => Promise<unknown>;

  /**
   * The API reports no version, so `probe` makes a read that was added in 0.5.0. It has no key, so a supported server
   * rejects it too, but for another reason.
   */
  constructor(probe: (namespace: string, options: CallOptions) => Promise<unknown>) {
    this.#probe = probe;
  }

  /** Throws `UNIMPLEMENTED` if the server is too old. */
  async run(namespace: string, options: CallOptions): Promise<void> {
    try {
      await this.#probe(namespace, options);
    } catch (error) {
      if (failsCheck(error)) {
        throw error;
      }
    }
    this.passed = true;
  }

  /**
   * Replaces the error of an operation that was rejected because the server is too old. Such a server skips the fields
   * that it does not know, and then finds the operation incomplete.
   */
  async explain(error: unknown, reads: boolean, namespace: string, options: CallOptions): Promise<unknown> {
    if (!(error instanceof FlotillaError)) {
      return error;
    }
    const field = error.metadata["field"] ?? "";
    if (field === "call" || field === "operation") {
      return serverTooOld(error.outcomeUnknown);
    }
    if (!reads && !this.passed && /(^|\.)(key|subject|target|operation)$/.test(field)) {
      const failure = await this.run(namespace, options).catch((thrown: unknown) => thrown);
      if (failure instanceof FlotillaError && failure.reason === "UNIMPLEMENTED") {
        return serverTooOld(error.outcomeUnknown);
      }
    }
    return error;
  }
}
