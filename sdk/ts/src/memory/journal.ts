/** A Journal knows how to take back what a commit has changed, should it be refused. */
export class Journal {
  #undo: (() => void)[] = [];
  #changes = 0;

  /** The number of changes so far, including those that were rolled back. */
  get changes(): number {
    return this.#changes;
  }

  /** note tells how to take a change back that was just made. */
  note(undo: () => void): void {
    this.#undo.push(undo);
    this.#changes++;
  }

  /** commit makes changes together: all of them, or none. One within another can fail by itself. */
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

/** A Table is a map whose changes can be taken back. What it holds is replaced and never changed; its order means nothing. */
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
