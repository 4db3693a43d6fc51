// Mock GetPlacement responses for clusters that are too large to start, or in transient states.
import { create, toBinary } from "@bufbuild/protobuf";
import type { Page } from "playwright-core";
import { type GetPlacementResponse, GetPlacementResponseSchema } from "../../src/gen/flotilla/admin/v1/placement_pb.js";

/** madeUp returns a mock healthy cluster in three zones, with three replicas per shard. */
export function madeUp(nodes: number, shards: number, prefix = "node-"): GetPlacementResponse {
  const scatter = (i: number) => ((i * 7919) % 101) / 101;
  return create(GetPlacementResponseSchema, {
    nodes: Array.from({ length: nodes }, (_, i) => ({
      id: `id-${i}`,
      name: `${prefix}${i + 1}`,
      zone: `eu-west-1${"abc"[i % 3]}`,
      hosts: true,
      state: "active",
      load: {
        processor: 0.1 + 0.6 * scatter(i + 1),
        memory: 0.3 + 0.3 * scatter(3 * i),
        disk: 0.2 + 0.2 * scatter(5 * i),
        memoryLimitBytes: 1n << 34n,
        dataBytes: 1n << 33n,
      },
    })),
    shards: Array.from({ length: shards }, (_, i) => {
      const on = [0, 1, 2].map((r) => `id-${(3 * i + r) % nodes}`);
      return {
        id: BigInt(i + 1),
        wanted: 3,
        leaderNodeId: on[(i + Math.floor((3 * i) / nodes)) % 3] ?? "",
        load: { reads: 900 * scatter(i), writes: 200 * scatter(2 * i) },
        replicas: on.map((nodeId, r) => ({
          id: BigInt(r + 1),
          nodeId,
          state: "voter",
          load: { reads: 300 * scatter(i), diskBytes: BigInt(i + 1) << 22n },
        })),
      };
    }),
  });
}

/** answerWith serves this mock response to a page in place of the real response. Later changes to the mock are served too. */
export async function answerWith(page: Page, answer: GetPlacementResponse): Promise<void> {
  await page.route(/\/GetPlacement\b/, (route) =>
    route.fulfill({ contentType: "application/proto", body: Buffer.from(toBinary(GetPlacementResponseSchema, answer)) }),
  );
}
