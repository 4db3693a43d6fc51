/** The region of a node. It is empty if the node has none, and undefined if the node does not report it. */
export type RegionOf = (node: number) => Promise<string | undefined>;

/** Returns the nodes in a region, in random order. The node `own` is known to be there. */
export async function nodesIn(region: string, own: number, count: number, regionOf: RegionOf): Promise<number[]> {
  const nearby: number[] = [];
  const left = Array.from({ length: count }, (_, node) => node);
  while (left.length > 0) {
    const [node = own] = left.splice(Math.floor(Math.random() * left.length), 1);
    // Without regions, one working node is all that has to be found.
    if (node === own || (region === "" && nearby.length > 0) || (await regionOf(node).catch(() => undefined)) === region) {
      nearby.push(node);
    }
  }
  return nearby;
}
