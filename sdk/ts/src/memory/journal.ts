/** A Journal is an undo log that rolls back a rejected commit. */
export class Journal {
  #undo: (() => void)[] = [];
  #changes = 0;

  /** The number of changes so far, including those that were rolled back. */
  get changes(): number {
    return this.#changes;
  }

  /** note records how to undo the change that was just made. */
  note(undo: () => void): void {
    this.#undo.push(undo);
    this.#changes++;
  }

  /** commit applies changes atomically. A nested commit can fail without failing the outer commit. */
  commit<T>(change: () => T): T {
    const before = this.#undo.length;
    try {
      return change();
    } catch (error) {
      while (this.#undo.length > before) {
        this.#undo.pop()?.();
      }
      throw error;
    } finally {
      if (before === 0) {
        this.#undo = [];
      }
    }
  }
}

/** A Table is a map that supports rollback. Values must be replaced, never mutated. The iteration order is unspecified. */
export class Table<K, V> extends Map<K, V> {
  readonly #journal: Journal;

  constructor(journal: Journal) {
    super();
    this.#journal = journal;
  }

  override set(key: K, value: V): this {
    const before = this.get(key);
    this.#journal.note(() => (before === undefined ? super.delete(key) : super.set(key, before)));
    return super.set(key, value);
  }

  override delete(key: K): boolean {
    const before = this.get(key);
    if (before !== undefined) {
      this.#journal.note(() => super.set(key, before));
    }
    return super.delete(key);
  }

  override clear(): void {
    for (const key of [...this.keys()]) {
      this.delete(key);
    }
  }
}
