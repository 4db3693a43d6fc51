import { effect } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useId, useLayoutEffect, useRef } from "preact/hooks";
import { namespace } from "../access.js";

interface DialogProps {
  readonly title: ComponentChildren;
  /** Called on Escape, and when the page or the namespace changes. If absent, the dialog stays open until it is unmounted. */
  readonly onClose?: () => void;
  /** Adds a footer with a Close button, for a dialog that has no action. */
  readonly closeButton?: boolean;
  readonly children: ComponentChildren;
}

/** A Dialog is modal while it is mounted. The browser traps the keyboard focus in it. */
export function Dialog({ title, onClose, closeButton, children }: DialogProps) {
  const dialog = useRef<HTMLDialogElement>(null);
  const id = useId();
  useLayoutEffect(() => {
    const [shown, opener] = [dialog.current, document.activeElement];
    const closed = () => (onClose === undefined ? shown?.showModal() : onClose());
    shown?.showModal();
    shown?.addEventListener("close", closed);
    const [leave, bound] = [() => onClose?.(), namespace.peek()];
    addEventListener("hashchange", leave);
    // Signing in again can change the default namespace without changing the URL.
    const unbind = effect(() => (namespace.value === bound ? undefined : leave()));
    return () => {
      unbind();
      removeEventListener("hashchange", leave);
      shown?.removeEventListener("close", closed);
      shown?.close();
      (opener instanceof HTMLElement && opener.isConnected ? opener : document.querySelector("main"))?.focus();
    };
  }, []);
  useLayoutEffect(() => (dialog.current === null ? undefined : watchOverflow(dialog.current)), []);
  return (
    <dialog ref={dialog} class="card" aria-labelledby={id}>
      <div class="stack">
        <h2 id={id}>{title}</h2>
        {children}
        {closeButton && (
          <div class="row end dialog-foot">
            <button type="button" onClick={onClose}>
              Close
            </button>
          </div>
        )}
      </div>
    </dialog>
  );
}

/** The gap above a dialog's footer, which can be covered without hiding anything. */
const footerGapPx = 16;

/**
 * watchOverflow sets `data-more` while content continues under the footer, and `--footer-height`, which grows when the footer shows
 * an error. It returns a function that stops watching.
 */
function watchOverflow(dialog: HTMLDialogElement): () => void {
  const mark = () => {
    dialog.toggleAttribute("data-more", dialog.scrollHeight - dialog.clientHeight - dialog.scrollTop > footerGapPx);
    dialog.style.setProperty("--footer-height", `${dialog.querySelector(".dialog-foot")?.clientHeight ?? 0}px`);
  };
  const sizes = new ResizeObserver(mark);
  for (const element of [dialog, ...Array.from(dialog.children)]) {
    sizes.observe(element);
  }
  dialog.addEventListener("scroll", mark);
  return () => {
    sizes.disconnect();
    dialog.removeEventListener("scroll", mark);
  };
}
