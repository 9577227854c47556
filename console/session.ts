/**
 * The login of a browser tab with the console. It lasts until the tab is closed, or until the user
 * signs out in any tab.
 *
 * A token can outlive its page: in a duplicated tab, in a tab that shows another site for now, and
 * in a page that the browser keeps for its Back button. So each sign-out writes a new random nonce
 * to `localStorage`, which all tabs share. A tab uses its token only while the nonce is the same as
 * at its sign-in. Each tab then logs its own token out at the nodes (`sign_out.ts`).
 *
 * @module
 */

const NONCE = "signedOut";

function currentNonce(): string {
  return localStorage.getItem(NONCE) ?? "";
}

/** Empty without a login. */
function currentToken(): string {
  if (sessionStorage.getItem(NONCE) !== currentNonce()) sessionStorage.clear();
  return sessionStorage.getItem("token") ?? "";
}

const storedToken = sessionStorage.getItem("token") ?? "";
const token = currentToken();

/** The login with which this page was loaded. After `begin` or `end`, load the page again. */
export const session = {
  token,
  /** The token that a sign-out has ended while this tab showed another site; otherwise empty. */
  endedToken: token === "" ? storedToken : "",
  user: sessionStorage.getItem("user") ?? "",
  begin(user: string, token: string): void {
    sessionStorage.setItem("user", user);
    sessionStorage.setItem("token", token);
    sessionStorage.setItem(NONCE, currentNonce());
  },
  end(): void {
    sessionStorage.clear();
    localStorage.setItem(NONCE, String(Math.random()));
  },
  /** Calls `listener` when the login of this page has been ended or replaced elsewhere. */
  onOutdated(listener: () => void): void {
    const check = () => currentToken() !== session.token && listener();
    addEventListener("storage", check);
    addEventListener("pageshow", check);
  },
};
