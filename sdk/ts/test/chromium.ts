import { execFileSync } from "node:child_process";

/** browser returns the path of an installed Chromium or Chrome. The CHROMIUM environment variable takes precedence. */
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
  throw new Error("no browser found: install chromium, or set CHROMIUM to a browser's path");
}
