/** The applications that the tests run. */

import { dkvAdapter } from "@dkv/client/better-auth";
import { betterAuth } from "better-auth";

export const PASSWORD = "correct horse";

export const times = (length, make) =>
  Array.from({ length }, (_, n) => make(n));

/** Better Auth with tables of its own, and without the cost of hashing passwords. */
export async function startAuth(client, options = {}) {
  const prefix = `${crypto.randomUUID()}/`;
  const auth = betterAuth({
    baseURL: "http://localhost",
    secret: crypto.randomUUID(),
    database: dkvAdapter({ client, prefix }),
    ...options,
    emailAndPassword: {
      enabled: true,
      password: {
        hash: (password) => password,
        verify: ({ hash, password }) => hash === password,
      },
      ...options.emailAndPassword,
    },
  });
  /** Returns the status, the user, and the headers of the browser's next request. */
  async function signUp(name) {
    const body = { name, email: `${name}@example.com`, password: PASSWORD };
    const response = await auth.api.signUpEmail({ body, asResponse: true });
    const cookies = response.headers.getSetCookie();
    const cookie = cookies.map((text) => text.split(";")[0]).join("; ");
    const { user } = await response.json();
    return { status: response.status, user, headers: new Headers({ cookie }) };
  }
  const { adapter } = await auth.$context;
  const keys = client.prefix(prefix);
  /** Stores rows faster than the adapter would. */
  const fill = (model, rows) => {
    const collection = keys.collection(`${model}/`);
    return Promise.all(rows.map((row) => collection.put(row.id, row)));
  };
  return { ...auth, adapter, keys, signUp, fill };
}
