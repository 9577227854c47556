/**
 * The frame of the console: navigation, the choice of a database, and signing in.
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
import { useEffect, useState } from "preact/hooks";
import { hasCode } from "../../base/errors.ts";
import type { NodeStatus } from "../../proto/formats/node_status.ts";
import {
  type Database,
  DATABASES_METHODS,
  USERS_METHODS,
} from "../../proto/generated/console.ts";
import { Dialog } from "./action.ts";
import { call, session } from "./api.ts";
import { currentPlace, href, type Place } from "./location.ts";
import { Overview, soon, statusOf } from "./overview.ts";
import { timeText } from "./units.ts";
import {
  choice,
  empty,
  labeled,
  type Loaded,
  type PageProps,
  problemLine,
  quietButton,
  tags,
  useLoad,
  when,
} from "./view.ts";

const { a, button, div, form, h1, header, img, input, main, nav, p, span } =
  tags;

interface Page {
  readonly title: string;
  readonly hasDatabase?: true;
  load(): Promise<FunctionComponent<PageProps>>;
}

/** By their part of the URL. The first view doesn't wait for the other pages. */
const PAGES = new Map<string, Page>([
  ["", { title: "Overview", load: () => Promise.resolve(Overview) }],
  ["keys", {
    title: "Keys",
    hasDatabase: true,
    load: async () => (await import("./keys.ts")).Keys,
  }],
  ["history", {
    title: "History",
    hasDatabase: true,
    load: async () => (await import("./history.ts")).History,
  }],
  ["live", {
    title: "Live",
    hasDatabase: true,
    load: async () => (await import("./live.ts")).Live,
  }],
  ["admin", {
    title: "Administration",
    load: async () => (await import("./admin.ts")).Administration,
  }],
]);

const DEFAULT: Database = {
  name: "default",
  isSharded: false,
  quota: { bytes: 0, keys: 0, requestsPerSecond: 0 },
  shards: [],
};

function App(): VNode {
  const [place, setPlace] = useState(currentPlace);
  useEffect(
    () => addEventListener("hashchange", () => setPlace(currentPlace())),
    [],
  );
  const status = useLoad((signal) => statusOf({ signal: soon(signal) }), [], {
    everyMs: 3000,
  });
  const list = useLoad(
    (signal) => call(DATABASES_METHODS.ListDatabases, {}, { signal }),
    [],
    { everyMs: 5000 },
  );
  const { cluster = "", nodeId = "", notReady = "" } = status.data ?? {};
  const needsLogin = hasCode(list.error, "AUTH_REQUIRED", "AUTH_TOKEN_INVALID");
  const page = PAGES.get(place.page);
  document.title = `${needsLogin ? "Sign in" : page?.title ?? "Not found"} · ${
    cluster || "dkv"
  }`;
  const content = needsLogin
    ? h(SignIn, { refusal: list.error!, notReady })
    : page === undefined
    ? [h1(null, "Not found"), empty("The console has no such page.")]
    : h(Content, { key: place.page, page, place, status, list });
  return div(
    null,
    topBar(needsLogin ? null : place.page, nodeId),
    main(null, content),
    h(Dialog, null),
  );
}

type DatabaseList = Pick<PageProps, "databases" | "drainingNodes">;

interface ContentProps {
  readonly page: Page;
  readonly place: Place;
  /** The status of the node that has served the console. */
  readonly status: Loaded<NodeStatus>;
  readonly list: Loaded<DatabaseList>;
}

function Content(
  { page, place, status, list }: ContentProps,
): ComponentChildren {
  const view = useLoad(page.load, []);
  const { notReady = "", database: own } = status.data ?? {};
  const { parameters } = place;
  const name = parameters["database"] ?? (own || DEFAULT.name);
  // A node lists the databases only while it reaches a majority.
  const { databases: listed = [DEFAULT], drainingNodes = [] } = list.data ?? {};
  const doubt = doubtOf(status, list);
  const databases = doubt ? listed.map(withoutLeaders) : listed;
  const banner = doubt && p({ class: "banner doubt", role: "alert" }, doubt);
  const database = databases.find((one) => one.name === name);
  const props = {
    parameters,
    databases,
    drainingNodes,
    database: database ?? DEFAULT,
    isStale: notReady !== "",
  };
  if (place.page === "") return [banner, h(Overview, props)];
  return [
    banner,
    div(
      { class: "head" },
      h1(null, page.title),
      page.hasDatabase && choice("Database", {
        value: name,
        all: databases.map(({ name }) => name),
        hrefOf: (database) => href(place.page, { database }),
      }),
    ),
    status.data === undefined
      ? when(status, () => null)
      : page.hasDatabase && database === undefined
      ? when(list, () => empty(`There is no database ${name}.`))
      : when(view, (view) => h(view, { ...props, key: name })),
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
    : "Databases other than default are unknown.";
  return cause ? `${cause}. What it shows may be outdated. ${databases}` : "";
}

function withoutLeaders(database: Database): Database {
  const shards = database.shards.map((shard) => ({ ...shard, leader: "" }));
  return { ...database, shards };
}

function topBar(current: string | null, nodeId: string): VNode {
  const links = Array.from(
    PAGES,
    ([page, { title }]) =>
      a({
        href: href(page),
        "aria-current": page === current ? "page" : undefined,
      }, title),
  );
  const signOut = () => {
    session.end();
    location.reload();
  };
  return header(
    null,
    span(
      { class: "brand" },
      img({ src: "static/icon.svg", alt: "", width: 22, height: 22 }),
      "dkv",
    ),
    current !== null && nav({ "aria-label": "Pages" }, links),
    div(
      { class: "who" },
      nodeId && span({ class: "note" }, `on ${nodeId}`),
      current !== null && session.user &&
        quietButton(`Sign out ${session.user}`, signOut),
    ),
  );
}

function SignIn(
  { refusal, notReady }: { refusal: Error; notReady: string },
): VNode {
  const [problem, setProblem] = useState(
    session.user && "Your login has ended.",
  );
  const onSubmit = async (event: Event) => {
    event.preventDefault();
    const fields = new FormData(event.target as HTMLFormElement);
    const user = String(fields.get("user"));
    const password = String(fields.get("password"));
    try {
      const { token } = await call(USERS_METHODS.LogIn, { user, password });
      session.begin(user, token);
      // Nothing of the previous user stays in memory.
      location.reload();
    } catch (error) {
      setProblem(
        (hasCode(error, "AUTH_DISABLED") ? refusal : error as Error).message,
      );
    }
  };
  return form(
    { class: "card sign-in", onSubmit },
    h1(null, "Sign in"),
    notReady && p({ class: "banner" }, `This node is not ready: ${notReady}.`),
    labeled(
      "User",
      input({ name: "user", required: true, autocomplete: "username" }),
    ),
    labeled(
      "Password",
      input({
        name: "password",
        type: "password",
        autocomplete: "current-password",
      }),
    ),
    problem && problemLine(problem),
    button({ class: "primary" }, "Sign in"),
  );
}

render(h(App, null), document.body.appendChild(document.createElement("div")));
