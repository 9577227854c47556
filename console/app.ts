/**
 * The entry point of the console, dkv's web interface, which runs in the browser with Preact. This
 * module has the frame around all pages: navigation, the choice of a database, and signing in.
 *
 * @module
 */

import {
  type ComponentChildren,
  type FunctionComponent,
  h,
  render,
  type VNode,
} from "preact";
import { useRef } from "preact/hooks";
import { hasCode } from "../base/errors.ts";
import type {
  DatabaseInfo,
  DatabaseList,
} from "../client/databases/databases.ts";
import type { NodeStatus } from "../proto/formats/node_status.ts";
import { node } from "./api.ts";
import { type ConsolePlace, href } from "./location.ts";
import { mayLeave, usePlace } from "./navigation.ts";
import { Overview, statusOf } from "./overview.ts";
import type { Roles } from "./rights.ts";
import { session } from "./session.ts";
import { SignOut } from "./sign_out.ts";
import { timeText } from "./units.ts";
import {
  empty,
  labeled,
  type Loaded,
  type PageProps,
  quietButton,
  tags,
  useAttempt,
  useLoad,
  UserRoles,
  when,
} from "./view.ts";

const {
  a,
  button,
  div,
  form,
  h1,
  header,
  img,
  input,
  main,
  nav,
  option,
  p,
  select,
  span,
} = tags;

/** The titles of the pages, by their part of the URL. */
const TITLES = new Map([
  ["", "Overview"],
  ["keys", "Keys"],
  ["history", "History"],
  ["live", "Live"],
  ["queues", "Queues"],
  ["admin", "Administration"],
]);

/**
 * Loads the module of a page when it is first shown, so that the overview doesn't wait for the
 * other pages.
 */
async function loadPage(page: string): Promise<FunctionComponent<PageProps>> {
  if (page === "keys") return (await import("./keys.ts")).Keys;
  if (page === "history") return (await import("./history.ts")).HistoryPage;
  if (page === "live") return (await import("./live.ts")).Live;
  if (page === "queues") return (await import("./queues.ts")).Queues;
  if (page === "admin") return (await import("./admin.ts")).Administration;
  return Overview;
}

/** Stands in for the database `default` until the node has listed the databases. */
const DEFAULT: DatabaseInfo = {
  name: "default",
  isSharded: false,
  quota: { bytes: 0, keys: 0, requestsPerSecond: 0 },
  keys: 0,
  messages: 0,
  shards: [],
};

const STATUS_POLL = { everyMs: 3000 };
const ROLES_POLL = { everyMs: 10_000 };

function App(): VNode {
  const place = usePlace();
  // The overview has no buttons, and shouldn't download the code for users and for dialogs.
  const roles = useRoles({ isNeeded: place.page !== "" });
  const Dialog = useDialog({ isNeeded: place.page !== "" });
  const status = useLoad(ownStatus, [], STATUS_POLL);
  const list = useLoad((signal) => node.databases.list({ signal }), [], {
    everyMs: 5000,
  });
  const { cluster = "", nodeId = "", notReady = "" } = status.data ?? {};
  const needsLogin = hasCode(list.error, "AUTH_REQUIRED", "AUTH_TOKEN_INVALID");
  const title = needsLogin ? "Sign in" : TITLES.get(place.page);
  document.title = `${title ?? "Not found"} · ${cluster || "dkv"}`;
  const content = needsLogin
    ? h(SignIn, { refusal: list.error!, notReady })
    : title === undefined
    ? [h1(null, "Not found"), empty("The console has no such page.")]
    : h(Content, { key: place.page, ...place, status, list });
  const bar = topBar(needsLogin ? null : place.page, nodeId);
  const page = h(UserRoles.Provider, { value: roles }, content);
  const dialog = Dialog &&
    h(Dialog, { view: JSON.stringify([place, needsLogin]) });
  return div(null, bar, main(null, page), dialog);
}

/**
 * The status of the node that has served the console. `home` is the user's own database, which
 * pages show unless the URL names another.
 */
interface OwnStatus extends NodeStatus {
  /** Null if that database has been deleted. */
  readonly home: string | null;
}

async function ownStatus(signal: AbortSignal): Promise<OwnStatus> {
  try {
    const status = await statusOf({ signal });
    return { ...status, home: status.database || DEFAULT.name };
  } catch (error) {
    if (!hasCode(error, "DATABASE_NOT_FOUND")) throw error;
    return {
      ...await statusOf({ signal, database: DEFAULT.name }),
      home: null,
    };
  }
}

/**
 * The roles of the user, for {@linkcode UserRoles}; none until they are loaded. Null without a
 * login, or if they can't be loaded: the pages then offer every button.
 */
function useRoles({ isNeeded }: { isNeeded: boolean }): Roles | null {
  const { user } = session;
  const load = async (signal: AbortSignal) => {
    if (!isNeeded || user === "") return [];
    const { Users } = await import("../client/users.ts");
    return (await new Users(await node.client(), { signal }).list(user)).roles;
  };
  const { data, error } = useLoad(load, [isNeeded], ROLES_POLL);
  return user === "" ? null : data ?? (error ? null : []);
}

/** Once it is loaded, the dialog stays: its work may go on while the user leaves its page. */
function useDialog({ isNeeded }: { isNeeded: boolean }) {
  const wasNeeded = useRef(false);
  wasNeeded.current ||= isNeeded;
  const load = async () =>
    wasNeeded.current ? await import("./action.ts") : null;
  return useLoad(load, [wasNeeded.current]).data?.Dialog;
}

interface ContentProps extends ConsolePlace {
  readonly status: Loaded<OwnStatus>;
  readonly list: Loaded<DatabaseList>;
}

function Content(
  { page, parameters, status, list }: ContentProps,
): ComponentChildren {
  const view = useLoad(() => loadPage(page), []);
  const { notReady = "", home = DEFAULT.name } = status.data ?? {};
  // A node lists the databases only while it reaches a majority.
  const { databases: listed = [DEFAULT], drainingNodes = [] } = list.data ?? {};
  // Every user's list has `default`, and the others only if the user has a permission there.
  const other = listed.find(({ name }) => name !== DEFAULT.name) ?? DEFAULT;
  const name = parameters["database"] ?? home ?? other.name;
  const doubt = doubtOf(status, list);
  const databases = doubt ? listed.map(withoutLeaders) : listed;
  const banner = doubt && p({ class: "banner doubt", role: "alert" }, doubt);
  const database = databases.find((known) => known.name === name);
  const props = {
    parameters,
    databases,
    drainingNodes,
    restoring: list.data?.restoring ?? [],
    database: database ?? DEFAULT,
    isStale: notReady !== "",
  };
  if (page === "") return [banner, h(Overview, props)];
  const hasDatabase = page !== "admin";
  const onChange = ({ target }: Event) =>
    location.assign(
      href(page, { database: (target as HTMLSelectElement).value }),
    );
  const options = databases.map(({ name }) => option({ value: name }, name));
  const choice = labeled(
    "Database",
    select({ value: name, onChange }, options),
  );
  // A database that is deleted and created again has other groups, and needs a new view.
  const key = `${name}/${database?.shards[0]?.group}`;
  return [
    banner,
    div({ class: "head" }, h1(null, TITLES.get(page)), hasDatabase && choice),
    status.data === undefined
      ? when(status, () => null)
      : hasDatabase && database === undefined
      ? when(list, () => empty(`There is no database ${name}.`))
      : when(view, (view) => h(view, { ...props, key })),
  ];
}

/** Why the page may not show the present state of the cluster; empty if it does. */
function doubtOf(
  status: Loaded<NodeStatus>,
  list: Loaded<DatabaseList>,
): string {
  if (status.data === undefined) return "";
  const { nodeId, notReady } = status.data;
  const cause = status.error
    ? `${nodeId} has sent no status since ${timeText(status.atMs!)}`
    : notReady
    ? `${nodeId} is not ready: ${notReady}`
    : list.error && `${nodeId} can't list the databases`;
  const databases = list.data
    ? `The list of databases is from ${timeText(list.atMs!)}.`
    : "Until the node can list the databases, you can open only the database named default.";
  return cause
    ? `${cause}. What this page shows may be outdated. ${databases}`
    : "";
}

/** Removes the leaders from a database whose entry in the list may be outdated. */
function withoutLeaders(database: DatabaseInfo): DatabaseInfo {
  const shards = database.shards.map((shard) => ({ ...shard, leader: "" }));
  return { ...database, shards };
}

function topBar(current: string | null, nodeId: string): VNode {
  const links = [...TITLES].map(([page, title]) =>
    a({ href: href(page), "aria-current": page === current && "page" }, title)
  );
  const onClick = () => {
    if (!mayLeave()) return;
    session.end();
    signOut(session.token);
  };
  const icon = img({ src: "static/icon.svg", alt: "", width: 22, height: 22 });
  return header(
    null,
    span({ class: "brand" }, icon, "dkv"),
    current !== null && nav({ "aria-label": "Pages" }, links),
    div(
      { class: "who" },
      nodeId && span({ class: "note" }, `on ${nodeId}`),
      current !== null && session.user &&
        quietButton(`Sign out ${session.user}`, onClick),
    ),
  );
}

/**
 * `refusal` is the error that has led to this form. It is shown if the cluster answers a sign-in by
 * saying that authentication is off.
 */
function SignIn(
  { refusal, notReady }: { refusal: Error; notReady: string },
): VNode {
  const { handler, alert } = useAttempt(
    session.user && "Your login has ended. Sign in again.",
  );
  const onSubmit = handler(async ({ target }) => {
    const fields = new FormData(target as HTMLFormElement);
    const user = String(fields.get("user"));
    const password = String(fields.get("password"));
    const token = await node.logIn(user, password)
      .catch((error) =>
        Promise.reject(hasCode(error, "AUTH_DISABLED") ? refusal : error)
      );
    session.begin(user, token);
    restart();
  });
  const user = { name: "user", required: true, autocomplete: "username" };
  const password = { name: "password", autocomplete: "current-password" };
  return form(
    { class: "card sign-in", onSubmit },
    h1(null, "Sign in"),
    notReady && p({ class: "banner" }, `This node is not ready: ${notReady}.`),
    labeled("User", input(user)),
    labeled("Password", input({ ...password, type: "password" })),
    alert,
    button({ class: "primary" }, "Sign in"),
  );
}

/** Empties the page at once and loads it again, so that no data of the previous user stays. */
function restart(): void {
  render(null, root);
  location.reload();
}

/** Replaces the page at once, and makes the nodes refuse a token that this tab has given up. */
function signOut(token: string): void {
  if (token === "") restart();
  else render(h(SignOut, { token, onDone: restart }), root);
}

const root = document.body.appendChild(document.createElement("div"));
// A sign-out in any tab ends the logins of all tabs, but each tab must log its own token out at the
// nodes. `endedToken` is a token that was ended while this tab showed another site, and
// `onOutdated` reports an end after this page has loaded.
if (session.endedToken === "") render(h(App, null), root);
else signOut(session.endedToken);
session.onOutdated(() => signOut(session.token));
