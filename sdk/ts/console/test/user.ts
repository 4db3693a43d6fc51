import assert from "node:assert/strict";
import type { Locator, Page } from "playwright-core";
import { cluster, press, reach } from "./rig.js";

/** A User operates the console by the labels on the screen, with a mouse or with the keyboard alone. */
export class User {
  readonly page: Page;
  readonly dialog: Locator;
  readonly #keyboard: boolean;

  constructor(page: Page, input: "mouse" | "keyboard" = "mouse") {
    this.page = page;
    this.dialog = page.getByRole("dialog");
    this.#keyboard = input === "keyboard";
  }

  /** The open dialog, or the page if there is none. */
  get #front(): Locator {
    return this.page.locator("dialog, body:not(:has(dialog))");
  }

  field(label: string): Locator {
    return this.#front.getByLabel(label, { exact: true }).last();
  }

  button(name: string): Locator {
    return this.#front.getByRole("button", { name, exact: true });
  }

  use(target: Locator): Promise<void> {
    return this.#keyboard ? press(this.page, target) : target.click();
  }

  click(name: string): Promise<void> {
    return this.use(this.button(name));
  }

  async follow(...links: string[]): Promise<void> {
    for (const name of links) {
      await this.use(this.page.getByRole("link", { name, exact: true }));
    }
  }

  async type(label: string, text: string): Promise<void> {
    if (!this.#keyboard) {
      return this.field(label).fill(text);
    }
    await reach(this.page, this.field(label));
    await this.page.keyboard.press("ControlOrMeta+A");
    await this.page.keyboard.type(text);
  }

  async check(label: string): Promise<void> {
    if (!this.#keyboard) {
      return this.field(label).click();
    }
    await reach(this.page, this.field(label));
    await this.page.keyboard.press("Space");
  }

  async choose(label: string, option: string): Promise<void> {
    if (!this.#keyboard) {
      await this.field(label).selectOption(option);
      return;
    }
    await reach(this.page, this.field(label));
    await this.page.keyboard.press("Home");
    for (let presses = 0; (await this.field(label).inputValue()) !== option; presses++) {
      assert.ok(presses < 20, `${label} has no option ${option}`);
      await this.page.keyboard.press("ArrowDown");
    }
  }

  /** Presses the dialog's submit button, and waits until that button disappears. */
  async submit(verb: string): Promise<void> {
    await this.click(verb);
    await this.dialog.getByRole("button", { name: verb, exact: true }).waitFor({ state: "detached" });
  }

  /** Submits a destructive action, which must be disabled until the name is typed. */
  async confirm(verb: string, name: string): Promise<void> {
    assert.ok(await this.button(verb).isDisabled());
    await this.type(`Type ${name} to continue`, name);
    await this.submit(verb);
  }

  sees(text: string | RegExp): Promise<void> {
    return this.page.getByText(text).first().waitFor();
  }

  async command(): Promise<string> {
    return (await this.dialog.locator(".command code").first().textContent()) ?? "";
  }

  /** Cancels the dialog, runs the equivalent CLI command that the dialog displayed, and returns the command's output. */
  async runCommand(): Promise<string> {
    const command = await this.command();
    await this.submit("Cancel");
    return cluster.shell(command);
  }
}
