import { create } from "@bufbuild/protobuf";
import { anyPack, timestampDate } from "@bufbuild/protobuf/wkt";
import { anySignal } from "./abort.js";
import { type Data, decode, encode } from "./bytes.js";
import type { CallOptions } from "./call.js";
import { acquireClaim, Claim, type ClaimArgs, type ClaimOptions, type WaitQueue } from "./claim.js";
import type { Connection } from "./connection.js";
import { follow } from "./follow.js";
import { AwaitLeadershipRequestSchema, ElectionService, type LeaderResponse } from "./gen/flotilla/v1/election_pb.js";
import { waitFor } from "./wait-for.js";

/** The leader of an election. */
export interface Leader {
  /** The leader's fencing token, which is greater than the token of every previous leader. */
  readonly token: bigint;
  /** The value that the leader last published. */
  readonly value: Uint8Array;
  /** The value as text. */
  readonly text: string;
  /** The ID of the leader's lease. */
  readonly lease: bigint;
  /** When it became the leader. */
  readonly since: Date | undefined;
}

/** A held leadership. */
export class Leadership extends Claim {
  /** @internal Set by `Elections`. */
  proclaimAs: (value: Data, options: CallOptions) => Promise<void> = async () => {};

  /** Publishes a new value to observers. */
  proclaim(value: Data, options: CallOptions = {}): Promise<void> {
    return this.proclaimAs(value, options);
  }
}

/** The leader elections of a namespace. */
export class Elections {
  readonly #connection: Connection;
  readonly #namespace: string;

  /** @internal */
  constructor(connection: Connection, namespace: string) {
    this.#connection = connection;
    this.#namespace = namespace;
  }

  /** Waits, across outages, until this client is the leader. Observers then see `value`. */
  campaign(name: string, value: Data, options: ClaimOptions = {}): Promise<Leadership> {
    return this.#acquire(name, value, options, false);
  }

  /** Becomes the leader without waiting. Throws `LockHeldError` if there is already a leader. */
  tryCampaign(name: string, value: Data, options: ClaimOptions = {}): Promise<Leadership> {
    return this.#acquire(name, value, options, true);
  }

  #acquire(name: string, value: Data, options: ClaimOptions, once: boolean): Promise<Leadership> {
    const make = (...held: ClaimArgs) => {
      const leadership = new Leadership(...held);
      leadership.proclaimAs = async (next, call) => {
        const request = { namespace: this.#namespace, requestId: this.#connection.requestId(), name, token: leadership.token };
        await this.#connection.unary(ElectionService.method.proclaim, { ...request, value: encode(next) }, call);
      };
      return leadership;
    };
    return acquireClaim(this.#connection, this.#namespace, name, this.#waitQueue(name, value, !once), options, once, make);
  }

  /**
   * Campaigns, runs `work` as the leader, and then resigns. If the leadership is lost, the signal passed to `work`
   * aborts and the client campaigns again. `options.signal` aborts both the work and the campaign.
   */
  async lead<T>(
    name: string,
    value: Data,
    work: (leadership: Leadership, signal: AbortSignal) => Promise<T>,
    options: ClaimOptions = {},
  ): Promise<T> {
    for (;;) {
      const leadership = await this.campaign(name, value, options);
      const end = anySignal(leadership.signal, options.signal);
      try {
        const result = await work(leadership, end.signal);
        if (leadership.lost === undefined) {
          return result;
        }
      } catch (error) {
        if (leadership.lost === undefined || options.signal?.aborted) {
          throw error;
        }
      } finally {
        end.leave();
        await leadership.release().catch(() => {}); // on failure, the leadership expires after its TTL
      }
    }
  }

  /** Returns the current leader, or `undefined` if there is none. */
  async leader(name: string, options: CallOptions = {}): Promise<Leader | undefined> {
    return leaderOf(await this.#connection.unary(ElectionService.method.leader, { namespace: this.#namespace, name }, options));
  }

  /** Yields the current leader and each change. Resumes after outages. */
  async *observe(
    name: string,
    options: {
      /** Ends the iteration without an error. */
      readonly signal?: AbortSignal;
    } = {},
  ): AsyncGenerator<Leader | undefined, void, undefined> {
    let known: bigint | undefined;
    const states = follow(this.#connection, options.signal, async (call, wait) => {
      const request = { namespace: this.#namespace, name, wait, ...(known !== undefined && { knownVersion: known }) };
      const response = await waitFor(this.#connection, ElectionService.method.leader, request, call);
      if (response.version === known) {
        return undefined;
      }
      known = response.version;
      return { leader: leaderOf(response) };
    });
    for await (const state of states) {
      yield state.leader;
    }
  }

  #waitQueue(name: string, value: Data, lineUp: boolean): WaitQueue {
    const namespace = this.#namespace;
    const service = ElectionService.method;
    return {
      join: (requestId, lease, call) =>
        this.#connection.unary(
          service.campaign,
          { namespace, requestId, name, lease, value: encode(value), lineUp, process: this.#connection.process },
          call,
        ),
      wait: async (token, wait, call) => {
        const response = await waitFor(this.#connection, service.awaitLeadership, { namespace, name, token, wait }, call);
        return response.waiting;
      },
      leave: async (requestId, token, call) => {
        await this.#connection.unary(service.resign, { namespace, requestId, name, token }, call);
      },
      loss: (token) =>
        anyPack(AwaitLeadershipRequestSchema, create(AwaitLeadershipRequestSchema, { namespace, name, token, untilLost: true })),
    };
  }
}

function leaderOf(response: LeaderResponse): Leader | undefined {
  const { leader } = response;
  if (leader === undefined) {
    return undefined;
  }
  const { token, value, lease, since } = leader;
  return { token, value, text: decode(value), lease, since: since && timestampDate(since) };
}
