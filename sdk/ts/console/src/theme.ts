import { computed, effect, signal } from "@preact/signals";

const storedAs = "flotilla.theme";
const system = matchMedia("(prefers-color-scheme: dark)");
const systemIsDark = signal(system.matches);
system.addEventListener("change", () => {
  systemIsDark.value = system.matches;
});

function stored(): string | null {
  try {
    return localStorage.getItem(storedAs);
  } catch {
    return null; // browser storage is disabled
  }
}

const chosen = signal(stored());

/** The theme follows the system setting until the user overrides it. */
export const dark = computed(() => (chosen.value === null ? systemIsDark.value : chosen.value === "dark"));
effect(() => {
  document.documentElement.style.colorScheme = dark.value ? "dark" : "light";
});

export function changeTheme(): void {
  const next = !dark.value;
  chosen.value = next === systemIsDark.value ? null : next ? "dark" : "light";
  try {
    chosen.value === null ? localStorage.removeItem(storedAs) : localStorage.setItem(storedAs, chosen.value);
  } catch {
    // The choice then lasts only until the next reload.
  }
}
