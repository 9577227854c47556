/**
 * The sequential specification of a bank, for the search in `sim/linearizable.ts`. Transactions
 * read all accounts of a bank, or change two of them. All accounts are one object, so the search
 * checks strict serializability.
 *
 * A state is `revision;value@revision;value@revision…`: the highest revision in any response so
 * far, and each account with the revision of its last change. Nearly every response includes a
 * revision, so few orders are possible, and the search is short.
 *
 * @module
 */

import { assert, unreachable } from "../../base/errors.ts";
import type { Specification } from "../sim/linearizable.ts";
import {
  type Account,
  ACCOUNTS,
  type Request,
  type Response,
} from "./record.ts";

type BankRequest = Extract<
  Request,
  { type: "balances" } | { type: "transfer" }
>;

/** If the response to a transfer was lost, the revision comes from the history. */
type BankResponse = Extract<
  Response,
  { type: "balances" } | { type: "transferred" }
>;

interface State {
  readonly revision: number;
  readonly accounts: readonly Account[];
}

export const BANK: Specification<BankRequest, BankResponse> = {
  initial: toText({
    revision: 0,
    accounts: Array.from({ length: ACCOUNTS }, () => ["", 0]),
  }),
  step(text, request, response) {
    const state = fromText(text);
    switch (request.type) {
      case "balances":
        assert(response.type === "balances", response.type);
        return read(state, response);
      case "transfer":
        assert(response.type === "transferred", response.type);
        return transfer(state, request, response);
      default:
        return unreachable(request);
    }
  },
};

function read(
  state: State,
  { revision, accounts }: Pick<BankResponse, "revision" | "accounts">,
): string | null {
  const older = revision !== 0 && revision < state.revision;
  if (older || !isSame(state.accounts, accounts)) return null;
  return toText({
    revision: Math.max(revision, state.revision),
    accounts: state.accounts,
  });
}

function transfer(
  state: State,
  request: Extract<BankRequest, { type: "transfer" }>,
  response: Extract<BankResponse, { type: "transferred" }>,
): string | null {
  const holds = request.accounts.every((account, at) =>
    state.accounts[account]?.[1] === request.modRevisions[at]
  );
  if (holds !== response.succeeded) return null;
  if (!holds) return read(state, response);
  const { revision } = response;
  if (revision <= state.revision) return null;
  const accounts = [...state.accounts];
  for (const [at, account] of request.accounts.entries()) {
    accounts[account] = [request.values[at]!, revision];
  }
  return toText({ revision, accounts });
}

function isSame(a: readonly Account[], b: readonly Account[]): boolean {
  return a.length === b.length &&
    a.every(([value, revision], at) =>
      b[at]![0] === value && b[at]![1] === revision
    );
}

function toText({ revision, accounts }: State): string {
  return [revision, ...accounts.map((account) => account.join("@"))].join(";");
}

function fromText(text: string): State {
  const [revision = "", ...accounts] = text.split(";");
  return {
    revision: Number(revision),
    accounts: accounts.map((account) => {
      const [value = "", modRevision = ""] = account.split("@");
      return [value, Number(modRevision)];
    }),
  };
}
