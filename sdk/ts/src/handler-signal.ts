/** The signals that their handlers have used. */
const used = new WeakSet<object>();

/** The prototype of a handler's signal. It is a proxy, because `AbortSignal.any` reads only internal properties. */
const watching: object = new Proxy(Object.create(AbortSignal.prototype), {
  get(target, name, signal) {
    used.add(signal);
    return Reflect.get(target, name, signal);
  },
  set(target, name, value, signal) {
    used.add(signal);
    return Reflect.set(target, name, value, signal);
  },
});

/** Whether the runtime's own functions use a signal through its properties. Node's do, but native code may not. */
let detectsUse: boolean | undefined;

/**
 * @internal The signal of a message's handler. It records whether the handler could have noticed an abort, because a
 * handler that returns afterwards may have stopped early, whereas one that never looked has run to its end.
 */
export class HandlerSignal {
  readonly #controller = new AbortController();
  readonly signal = this.#controller.signal;
  /** Unlike `signal.aborted`, reading this does not count as a use. */
  aborted = false;

  constructor() {
    detectsUse ??= probe();
    if (detectsUse) {
      Object.setPrototypeOf(this.signal, watching);
    }
  }

  /** Whether the handler may have stopped because of its signal. */
  get interrupted(): boolean {
    return this.aborted && (!detectsUse || used.has(this.signal));
  }

  abort(reason: unknown): void {
    const wasUsed = used.has(this.signal);
    this.aborted = true;
    this.#controller.abort(reason);
    if (!wasUsed) {
      used.delete(this.signal); // the runtime has read it
    }
  }
}

function probe(): boolean {
  try {
    const signal = Object.setPrototypeOf(new AbortController().signal, watching);
    AbortSignal.any([signal]);
    return used.has(signal);
  } catch {
    return false;
  }
}
