/**
 * Turns the permissions that a backup has for one database into `dkv role` commands, which
 * `restore.ts` prints for the operator when it restores only that database. Deleting a database
 * ends its permissions, and a restore doesn't grant them again, because some may have been revoked
 * since the backup.
 *
 * @module
 */

import { fromLatin1, prefixEnd } from "../base/encoding/latin1.ts";
import { decodeUtf8, printable } from "../base/encoding/text.ts";
import { lacksSeparator } from "../client/calls/separator.ts";
import {
  type Permission,
  readRole,
  type UserRow,
} from "../proto/generated/entry.ts";
import { DEFAULT } from "../store/catalogue/catalogue.ts";
import { decodeRow } from "../store/decode_row.ts";
import { rangeOfPermission } from "../store/users/privileges.ts";
import { shellWord } from "./terminal.ts";

export interface GrantOptions {
  /** The name of the database in the backup. */
  readonly database: string;
  /** The name of the restored database. */
  readonly as: string;
  /** The roles that the cluster has. The commands add the other roles. */
  readonly roles: readonly string[];
}

/** Returns lines for a shell. */
export function grantCommands(
  users: readonly UserRow[],
  { database, as, roles }: GrantOptions,
): string[] {
  return users.filter(({ kind }) => kind === "role").flatMap(
    ({ name, data }) => {
      const grants = decodeRow(readRole, data).permissions
        .filter((permission) => (permission.database ?? DEFAULT) === database)
        .map((permission) => {
          const access = permission.access === "readWrite"
            ? "read-write"
            : permission.access;
          const flags = [...keyFlags(permission), ...flag("database", as)];
          return roleCommand(["grant", name, access], flags);
        });
      const exists = roles.includes(decodeUtf8(fromLatin1(name)) ?? "");
      if (exists || grants.length === 0) return grants;
      return [roleCommand(["add", name], []), ...grants];
    },
  );
}

/**
 * The flags that select the keys of a permission. `dkv role grant` refuses a prefix that doesn't
 * end in `/` or `:`, so such a prefix is written as a range.
 */
function keyFlags(permission: Permission): string[] {
  const { start, end } = rangeOfPermission(permission);
  if (end === `${start}\0`) return flag("key", start);
  const isPrefix = (end ?? "") === prefixEnd(start);
  if (isPrefix && !lacksSeparator(start)) return flag("prefix", start);
  return [
    ...start === "" ? [] : flag("from", start),
    ...end === null ? [] : flag("to", end),
  ];
}

/** A value that starts with a dash needs the `=`, or it would be read as another flag. */
function flag(name: string, value: string): string[] {
  return value.startsWith("-") ? [`--${name}=${value}`] : [`--${name}`, value];
}

/**
 * Takes latin1 strings. A command with bytes that nobody can type becomes a comment, because its
 * escaped form would grant other keys.
 */
function roleCommand(words: string[], flags: string[]): string {
  const ordered = words.some((word) => word.startsWith("-"))
    ? [...flags, "--", ...words]
    : [...words, ...flags];
  const args = ordered.map(fromLatin1);
  const line = `dkv role ${
    args.map((arg) => shellWord(printable(arg))).join(" ")
  }`;
  const isText = args.every((arg) => printable(arg) === decodeUtf8(arg));
  return isText ? line : `# Not text, so use @dkv/client/users: ${line}`;
}
