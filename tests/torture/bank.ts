/**
 * The sequential specification of a bank, for the search in `sim/linearizable.ts`. Transactions
 * read all accounts of a bank, or change two of them. All accounts are one object, so the search
 * checks strict serializability.
 *
 * A state has the highest revision in any response so far, and each account with the revision of
 * its last change. Nearly every response includes a revision, so few orders are possible, and the
 * search is short.
 *
 * @module
 */

import { assert } from "../../base/errors.ts";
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
  initial: JSON.stringify({
    revision: 0,
    accounts: Array(ACCOUNTS).fill(["", 0]),
  }),
  step(text, request, response) {
    const state: State = JSON.parse(text);
    if (request.type === "balances") return read(state, response);
    assert(response.type === "transferred", response.type);
    return transfer(state, request, response);
  },
};

function read(state: State, { revision, accounts }: State): string | null {
  const isOlder = revision !== 0 && revision < state.revision;
  if (isOlder || JSON.stringify(state.accounts) !== JSON.stringify(accounts)) {
    return null;
  }
  return JSON.stringify({
    revision: Math.max(revision, state.revision),
    accounts,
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
  return JSON.stringify({ revision, accounts });
}
