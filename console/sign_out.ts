/**
 * The console's view between a sign-out and the form for signing in. The browser has forgotten the
 * token already, but a copy of it would keep working until this view has logged the token out at
 * the nodes.
 *
 * @module
 */

import type { VNode } from "preact";
import { hasCode } from "../base/errors.ts";
import { SingleNode } from "../client/admin/single_node.ts";
import { url } from "./api.ts";
import { tags, useLoad } from "./view.ts";

const { button, div, h1, main, p } = tags;

/** `useLoad` tries again for as long as the cluster is unavailable. */
export function SignOut(
  { token, onDone }: { token: string; onDone(): void },
): VNode {
  const { error } = useLoad(async () => {
    await new SingleNode(url, token).logOut().catch((error) => {
      if (!hasCode(error, "AUTH_TOKEN_INVALID", "AUTH_DISABLED")) throw error;
    });
    onDone();
  }, []);
  const warning =
    "This browser has forgotten your login, but the nodes still accept a copy of it. It ends after an hour without use, or with a new password.";
  return main(
    null,
    div(
      { class: "card signing-out" },
      h1(null, "Signing out…"),
      error && [
        p({ class: "banner", role: "alert" }, warning),
        p({ class: "note" }, error.message),
        button({ onClick: onDone }, "Continue"),
      ],
    ),
  );
}
