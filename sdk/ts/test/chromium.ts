import { execFileSync } from "node:child_process";

/** browser finds the first installed browser in the list. */
export function browser(): string {
  for (const name of [process.env["CHROMIUM"], "chromium", "chromium-browser", "google-chrome"]) {
    if (name) {
      try {
        return execFileSync("which", [name], { encoding: "utf8" }).trim();
      } catch {
        // try the next browser
      }
    }
  }
  throw new Error("install chromium, or name one as CHROMIUM");
}
