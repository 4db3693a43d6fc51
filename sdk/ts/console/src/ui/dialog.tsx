import type { ComponentChildren } from "preact";
import { useId, useLayoutEffect, useRef } from "preact/hooks";

interface DialogProps {
  readonly title: ComponentChildren;
  /** Escape asks for it. Without it the dialog stays until it is not drawn any more. */
  readonly onClose?: () => void;
  readonly children: ComponentChildren;
}

/** A Dialog lies over the page while it is drawn. The browser keeps the keyboard in it. */
export function Dialog({ title, onClose, children }: DialogProps) {
  const dialog = useRef<HTMLDialogElement>(null);
  const id = useId();
  useLayoutEffect(() => {
    const [shown, opener] = [dialog.current, document.activeElement];
    const closed = () => (onClose === undefined ? shown?.showModal() : onClose());
    shown?.showModal();
    shown?.addEventListener("close", closed);
    return () => {
      shown?.removeEventListener("close", closed);
      shown?.close();
      (opener instanceof HTMLElement && opener.isConnected ? opener : document.querySelector("main"))?.focus();
    };
  }, []);
  return (
    <dialog ref={dialog} class="card" aria-labelledby={id}>
      <div class="stack">
        <h2 id={id}>{title}</h2>
        {children}
      </div>
    </dialog>
  );
}
