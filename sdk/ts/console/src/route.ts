// The route is stored in the URL fragment, so that it can be shared and key names stay out of server logs.
import { computed, signal } from "@preact/signals";

/** Parameters of a page. Empty or absent values are omitted from the URL. */
export type Params = Readonly<Record<string, string | undefined>>;

const hash = signal(location.hash);
addEventListener("hashchange", () => {
  hash.value = location.hash;
});

const route = computed(() => {
  const [, page = "", query = ""] = hash.value.match(/^#\/([^?]*)\??(.*)$/) ?? [];
  return { page, params: new URLSearchParams(query) };
});

/** The page name in the URL, or empty. */
export const pageName = computed(() => route.value.page);

/** param returns a URL parameter, or an empty string. A component that reads it re-renders when it changes. */
export function param(name: string): string {
  return route.value.params.get(name) ?? "";
}

/** href returns the URL of a page, in the current namespace unless `ns` is given. */
export function href(page: string, params: Params = {}): string {
  const said = Object.entries({ ns: param("ns"), ...params }).filter((entry): entry is [string, string] => Boolean(entry[1]));
  const query = new URLSearchParams(said).toString().replaceAll("%2F", "/");
  return `#/${page}${query && `?${query}`}`;
}

/** here returns the current URL with some parameters changed. */
export function here(params: Params): string {
  return href(pageName.value, { ...Object.fromEntries(route.value.params), ...params });
}

/** go navigates to a URL. Use `replace` for steps that the back button should skip, such as typing. */
export function go(address: string, replace = false): void {
  history[replace ? "replaceState" : "pushState"](null, "", address);
  hash.value = location.hash;
}

/** takeToken removes the token of a sign-in link (`#token=…`) from the URL and returns it, so that it is not copied by accident. */
export function takeToken(): string | undefined {
  const [, token] = location.hash.match(/^#token=([\w.-]+)$/) ?? [];
  if (token !== undefined) {
    go("#/", true);
  }
  return token;
}
