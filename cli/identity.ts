/**
 * How the command line identifies itself to the cluster: by a certificate, by a user with a password,
 * or both.
 *
 * @module
 */

import { DkvError } from "../base/errors.ts";
import {
  type ConnectTarget,
  defaultEndpoints,
  parseTarget,
} from "../client/connect_target.ts";
import type { ConnectOptions, TlsOptions } from "../client/client.ts";
import {
  certificatesIn,
  certificateWithKey,
  pathsIn,
  type PemFile,
  privateKeyIn,
  readIfExists,
} from "../base/tls/certificate_files.ts";
import { type Arguments, UsageError } from "./arguments.ts";
import { note, readVariable } from "./terminal.ts";

/** Where `dkv certs` writes certificates. `dkv node` looks for its own beside its data. */
export const DEFAULT_CERTIFICATES = "data/certs";

/** The certificate of the administrator, which `dkv certs init` creates. */
const ROOT_CERTIFICATE = `${DEFAULT_CERTIFICATES}/admin`;

/**
 * The addresses or the URL in `--endpoints` or DKV_ENDPOINTS.
 *
 * @throws {UsageError} if they are invalid.
 */
export function targetOf(args: Arguments): ConnectTarget {
  const given = args.text("endpoints");
  const source = given === undefined ? "DKV_ENDPOINTS" : "--endpoints";
  let target: ConnectTarget;
  try {
    target = parseTarget(given ?? defaultEndpoints());
  } catch (error) {
    if (!(error instanceof DkvError)) throw error;
    throw new UsageError(`${source}: ${error.message}`);
  }
  if (given === undefined || target.password === undefined) return target;
  throw new UsageError(
    "Other users can see a password in --endpoints. Set DKV_PASSWORD instead",
  );
}

/** Options take precedence over a URL, and that over DKV_CA, DKV_CERT, DKV_KEY, DKV_USER and DKV_PASSWORD. */
export async function identityOf(
  args: Arguments,
): Promise<Pick<ConnectOptions, "tls" | "user" | "password">> {
  const url = targetOf(args);
  const user = args.text("user") ?? url.user ?? readVariable("DKV_USER");
  const folder = args.text("certs");
  const tls = folder === undefined && typeof url.tls === "object"
    ? url.tls
    : tlsOptions(folder) ?? url.tls ?? null;
  return {
    ...(tls !== null && { tls }),
    ...(user !== undefined && {
      user,
      password: (user === url.user ? url.password : undefined) ??
        readVariable("DKV_PASSWORD") ??
        (typedPassword ??= await askPassword(user)),
    }),
  };
}

/** A command may connect several times, but asks only once. */
let typedPassword: string | undefined;

/** Asks in the terminal. Anything else on standard input is the input of the command. */
async function askPassword(user: string): Promise<string> {
  if (user.includes(":")) {
    // etcdctl takes NAME:PASSWORD, and the prompt must not show a password.
    throw new UsageError("--user takes only a name. Set DKV_PASSWORD instead");
  }
  const advice = `Set DKV_PASSWORD to the password of ${user}`;
  if (Deno.stdin.isTerminal()) {
    return await readPassword(`Password of ${user}: `, advice);
  }
  throw new UsageError(
    `${advice}. Without a terminal, dkv can't ask for it`,
  );
}

function tlsOptions(folder: string | undefined): TlsOptions | null {
  if (folder === undefined) {
    const [ca, cert, key] = ["DKV_CA", "DKV_CERT", "DKV_KEY"].map((name) => {
      const path = readVariable(name);
      return path ? { path, text: Deno.readTextFileSync(path) } : null;
    });
    if (ca || cert) return checked([ca, cert, key], "DKV_KEY");
  }
  const paths = pathsIn(folder ?? ROOT_CERTIFICATE, "client");
  const [ca, cert, key] = [paths.ca, paths.cert, paths.key].map(readIfExists);
  if (!ca && folder === undefined) return null;
  if (ca || cert) return checked([ca, cert, key], paths.key);
  throw new UsageError(`There is no certificate in ${folder}`);
}

/** @param keyPath Names the key in the error if it is missing. */
function checked(
  [ca, cert, key]: readonly (PemFile | null | undefined)[],
  keyPath: string,
): TlsOptions {
  key ??= { path: keyPath, text: "" };
  if (ca) certificatesIn(ca);
  if (cert) certificateWithKey(cert, key);
  return {
    ...(ca && { ca: ca.text }),
    ...(cert && { cert: cert.text, key: privateKeyIn(key) }),
  };
}

// ------------------------------------------------------------------ passwords
// Reads passwords: from the terminal without showing them, or from the first line of standard input.
// They are never arguments, which other users of the machine could see.

const BYTES_MAX = 1024;
const BACKSPACES: readonly string[] = ["\b", "\x7f"];
const CTRL_C = "\x03";

/**
 * @param advice The last sentence of the error, which tells the user how to pass a password.
 * @throws {UsageError} if there is none.
 */
export async function readPassword(
  question: string,
  advice = "Pass it on standard input",
): Promise<string> {
  const password = Deno.stdin.isTerminal()
    ? await ask(question)
    : await firstLine();
  if (password !== "") return password;
  throw new UsageError(`The password is empty. ${advice}`);
}

async function firstLine(): Promise<string> {
  let text = "";
  const decoder = new TextDecoder();
  const chunk = new Uint8Array(BYTES_MAX);
  while (!text.includes("\n") && text.length < BYTES_MAX) {
    const read = await Deno.stdin.read(chunk);
    if (read === null) break;
    text += decoder.decode(chunk.subarray(0, read), { stream: true });
  }
  return text.split("\n")[0]!.replace(/\r$/, "");
}

async function ask(question: string): Promise<string> {
  await Deno.stderr.write(new TextEncoder().encode(question));
  Deno.stdin.setRaw(true, { cbreak: false });
  try {
    const decoder = new TextDecoder();
    const chunk = new Uint8Array(BYTES_MAX);
    let password = "";
    while (true) {
      const read = await Deno.stdin.read(chunk);
      if (read === null) return password;
      const typed = decoder.decode(chunk.subarray(0, read), { stream: true });
      for (const character of typed) {
        if (character === "\r" || character === "\n") return password;
        if (character === CTRL_C) {
          throw new UsageError("No password was entered");
        }
        password = BACKSPACES.includes(character)
          ? password.slice(0, -1)
          : password + character;
      }
    }
  } finally {
    Deno.stdin.setRaw(false);
    note("");
  }
}
