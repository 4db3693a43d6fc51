// Where one is stands after the # of the address: so it can be shared, and names of keys reach no server's log.
import { computed, signal } from "@preact/signals";

/** Parameters of a page. An empty or absent one is left out of the address. */
export type Params = Readonly<Record<string, string | undefined>>;

const hash = signal(location.hash);
addEventListener("hashchange", () => {
  hash.value = location.hash;
});

const route = computed(() => {
  const [, page = "", query = ""] = hash.value.match(/^#\/([^?]*)\??(.*)$/) ?? [];
  return { page, params: new URLSearchParams(query) };
});

/** The name of the page that the address asks for; empty if it asks for none. */
export const pageName = computed(() => route.value.page);

/** param is a parameter of the address, or empty. A component that reads it follows it. */
export function param(name: string): string {
  return route.value.params.get(name) ?? "";
}

/** href is the address of a page, in the present namespace unless `ns` names another. */
export function href(page: string, params: Params = {}): string {
  const said = Object.entries({ ns: param("ns"), ...params }).filter((entry): entry is [string, string] => Boolean(entry[1]));
  const query = new URLSearchParams(said).toString().replaceAll("%2F", "/");
  return `#/${page}${query && `?${query}`}`;
}

/** here is the present address with some parameters changed. */
export function here(params: Params): string {
  return href(pageName.value, { ...Object.fromEntries(route.value.params), ...params });
}

/** go follows an address. `replace` is for steps that the browser's back button should pass over, such as typing. */
export function go(address: string, replace = false): void {
  history[replace ? "replaceState" : "pushState"](null, "", address);
  hash.value = location.hash;
}

/** takeToken takes the token out of a link that signs in, `#token=…`, before anybody copies the address. */
export function takeToken(): string | undefined {
  const [, token] = location.hash.match(/^#token=([\w.-]+)$/) ?? [];
  if (token !== undefined) {
    go("#/", true);
  }
  return token;
}
