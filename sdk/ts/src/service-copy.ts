import type { ResolveServiceResponse } from "./gen/flotilla/v1/registry_pb.js";
import { type Instance, instanceOf } from "./instance.js";

/** @internal A watcher's copy of a service, to which it applies the server's differences. */
export class ServiceCopy {
  /** Undefined if the whole list must be read. */
  version: bigint | undefined;
  /** Sorted by ID. */
  #instances: Instance[] = [];
  #changed = false;

  /** Applies a whole list or a difference. Returns false, and forgets its version, if the difference does not fit. */
  apply({ version, baseVersion, instances, removedIds }: ResolveServiceResponse): boolean {
    if (baseVersion === undefined) {
      if (version !== this.version) {
        this.#instances = instances.map(instanceOf);
        this.#changed = true;
      }
    } else if (baseVersion === this.version) {
      for (const id of removedIds) {
        this.#replace(id);
      }
      for (const instance of instances) {
        this.#replace(instance.id, instanceOf(instance));
      }
    } else {
      this.version = undefined;
      return false;
    }
    this.version = version;
    return true;
  }

  /** Returns a list that belongs to the caller, or undefined if nothing has changed since the last call. */
  takeChanged(): Instance[] | undefined {
    const changed = this.#changed;
    this.#changed = false;
    return changed ? this.#instances.slice() : undefined;
  }

  /** Removes the instance with an ID, if there is one, and inserts the replacement, if there is one. */
  #replace(id: string, ...replacement: Instance[]): void {
    const instances = this.#instances;
    let low = 0;
    for (let high = instances.length; low < high;) {
      const middle = (low + high) >>> 1;
      if (precedes((instances[middle] as Instance).id, id)) {
        low = middle + 1;
      } else {
        high = middle;
      }
    }
    const removed = instances.splice(low, instances[low]?.id === id ? 1 : 0, ...replacement);
    this.#changed ||= removed.length + replacement.length > 0;
  }
}

/** Compares by code point, which is the server's UTF-8 byte order. The `<` operator compares UTF-16 code units. */
function precedes(a: string, b: string): boolean {
  let at = 0;
  while (at < a.length && a.charCodeAt(at) === b.charCodeAt(at)) {
    at++;
  }
  return (a.codePointAt(at) ?? -1) < (b.codePointAt(at) ?? -1);
}
