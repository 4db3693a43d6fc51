import "./app.css";
import { useEffect, useErrorBoundary, useRef } from "preact/hooks";
import { TenantService } from "#sdk/gen/flotilla/v1/tenant_pb.js";
import { may, namedNamespaces, namespace, readOnly } from "./access.js";
import { clock } from "./format.js";
import { Navigation } from "./navigation.js";
import { StatusPage } from "./pages/status/page.js";
import { isAllowed, type PageEntry, pages } from "./pages.js";
import { read, stale, usePoll } from "./poll.js";
import { go, href, pageName } from "./route.js";
import { audience, ended, identity, resuming, sessionProblem, signOut } from "./session.js";
import { SignIn, SignInAgain, signInAgain } from "./sign-in.js";
import { changeTheme, dark } from "./theme.js";
import { Acts } from "./ui/act.js";
import { Icon } from "./ui/icon.js";
import { Empty, Notice, Page } from "./ui/page.js";
import { Badge, Name } from "./ui/values.js";

export function App() {
  const main = useRef<HTMLElement>(null);
  const who = identity.value;
  if ((who === undefined || ended.value) && audience === "operators" && pageName.value === "status") {
    // Signing in requires a quorum, so this page works without it.
    return (
      <main class="signed-out stack">
        {ended.value && <Notice tone="warn">Your session has ended. The status is still updated, but it names no tenants.</Notice>}
        <Stale />
        <StatusPage />
        <a href={href("")}>Sign in</a>
      </main>
    );
  }
  if (who === undefined || pageName.value === "device") {
    return <SignIn />;
  }
  const allowed = pages.filter(isAllowed);
  const page = pageName.value === "" ? allowed[0] : pages.find(({ name }) => name === pageName.value);
  return (
    <div class="app">
      <button type="button" class="skip" onClick={() => main.current?.focus()}>
        Skip to content
      </button>
      <header class="top">
        <a class="brand" href={href("")}>
          <img src="icon.svg" alt="" width="26" height="26" />
          <span>Flotilla</span>
        </a>
        <span class="who">
          <span class="quiet">{audience === "tenants" ? "Tenant" : "Operator"}</span> <strong>{who.name}</strong>
        </span>
        {audience === "tenants" && <Namespaces key={who.name} page={page?.name ?? ""} />}
        {audience === "tenants" && readOnly.value && <Badge>read-only</Badge>}
        <div class="top-tools">
          {audience === "tenants" && who.session && (
            <span class="who small minor">
              <Name of={who.session.person} max={40} />
            </span>
          )}
          <Pulse />
          <button
            type="button"
            class="bare"
            onClick={changeTheme}
            aria-label={dark.value ? "Light theme" : "Dark theme"}
            title="Change the theme"
          >
            <Icon name={dark.value ? "sun" : "moon"} />
          </button>
          <button type="button" class="bare" onClick={signOut} aria-label="Sign out" title="Sign out">
            <Icon name="leave" />
          </button>
        </div>
      </header>
      <Navigation pages={allowed} current={page} />
      <main ref={main} tabIndex={-1}>
        <Stale />
        <LinkRefused />
        <Content key={`${who.name} ${namespace.value} ${page?.name}`} page={page} />
      </main>
      <Acts />
      {ended.value && <SignInAgain />}
    </div>
  );
}

/** Content renders a page, or the reason why it cannot be shown. Navigation keeps working if a page fails. */
function Content({ page }: { page: PageEntry | undefined }) {
  const [error, reset] = useErrorBoundary(reportError);
  useEffect(() => {
    addEventListener("hashchange", reset);
    return () => removeEventListener("hashchange", reset);
  });
  if (error !== undefined) {
    return (
      <Page title="Something went wrong">
        <Notice tone="bad">{String(error)}</Notice>
      </Page>
    );
  }
  if (page === undefined) {
    return (
      <Page title="Page unavailable">
        <Empty>{pageName.value === "" ? `You cannot view anything in namespace ${namespace.value}.` : "There is no such page."}</Empty>
      </Page>
    );
  }
  if (!isAllowed(page)) {
    return (
      <Page title={page.title}>
        <Empty>
          This page needs the permission {page.needs?.join(" or ")} in the namespace {namespace.value}, which you do not have.
        </Empty>
      </Page>
    );
  }
  return <page.View />;
}

function Pulse() {
  if (ended.value) {
    return <Badge tone="bad">Signed out</Badge>;
  }
  if (sessionProblem.value !== undefined) {
    return <Badge tone="warn">Suspended</Badge>;
  }
  return stale.value ? <Badge tone="bad">{stale.value.reason ? "Stale" : "Disconnected"}</Badge> : <span class="pulse">Live</span>;
}

function LinkRefused() {
  return typeof resuming.value !== "string" || ended.value || sessionProblem.value !== undefined ? null : (
    <div class="outage">
      <Notice tone="bad">
        The link failed. You are still signed in as {identity.value?.name}. {resuming.value}{" "}
        <button type="button" onClick={() => (resuming.value = false)}>
          Dismiss
        </button>
      </Notice>
    </div>
  );
}

/** Stale is the banner for data that is out of date. A suspended session gets no modal dialog, because it may recover. */
function Stale() {
  const { since, reason } = stale.value ?? {};
  const problem = reason === undefined ? "The cluster has not responded" : "This page has not been fully updated";
  return (
    <div class="outage" role="status">
      {sessionProblem.value !== undefined && !ended.value && (since === undefined || reason !== undefined) ? (
        <Notice tone="warn">
          <strong>Your session is suspended:</strong> {sessionProblem.value}. This data may be stale. {resuming.value}{" "}
          <button type="button" onClick={signInAgain}>
            Sign in again
          </button>
        </Notice>
      ) : (
        since !== undefined && (
          <Notice tone="warn">
            <strong>{`${problem} since ${clock(since)}.`}</strong> This data may be stale.{" "}
            {reason ? `Reason: ${reason}` : "The page will reconnect automatically."}
          </Notice>
        )
      )}
    </div>
  );
}

/**
 * Namespaces is the namespace selector. It also accepts a typed name, because only administrators can list namespaces and the list may be
 * truncated.
 */
function Namespaces({ page }: { page: string }) {
  const { value: listed } = usePoll(
    async (signal) => (may("admin") ? read(TenantService.method.listNamespaces, { pageSize: 200 }, signal) : undefined),
    [],
    { everyMs: 60_000 },
  );
  const names = [...new Set([namespace.value, ...namedNamespaces.value, ...(listed?.namespaces.map(({ name }) => name) ?? [])])].sort();
  const reachesAll = identity.value?.permissions.some((p) => p.namespace === undefined);
  const knowsAll = !reachesAll || listed?.nextPageToken === "";
  const choose = ({ currentTarget }: { currentTarget: { value: string } }) =>
    go(href(page, { ns: currentTarget.value.trim().toLowerCase() }));
  const options = names.map((name) => <option key={name}>{name}</option>);
  return (
    <span class="namespace">
      <label class="quiet" for="namespace">
        Namespace
      </label>
      {knowsAll ? (
        <select id="namespace" value={namespace.value} onChange={choose}>
          {options}
        </select>
      ) : (
        <>
          <input id="namespace" key={namespace.value} defaultValue={namespace.value} onChange={choose} list="namespaces" size={12} />
          <datalist id="namespaces">{options}</datalist>
        </>
      )}
    </span>
  );
}
