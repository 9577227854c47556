/**
 * Finds the services of the database that a call goes to, as the context of its handler
 * (`contexts.ts`).
 *
 * A call may name its database, and may also state the database's _id_, such as `shop/17`. The id
 * tells the database from earlier and later databases with the same name (`../database_id.ts`).
 * Handlers that serve the whole cluster have no `inDatabase` in their context, and ignore both.
 *
 * @module
 */

import { refusalOfDatabaseId } from "../database_id.ts";
import type { DatabaseRouter } from "../database_router.ts";
import type { KeyValueService } from "../key_value_service.ts";
import { DATABASE_ID_HEADER } from "./call.ts";
import { callerOf } from "./callers.ts";
import type { UnaryContext } from "./contexts.ts";
import type { ServerCall } from "./server_call.ts";

/**
 * The context for the database that the client has chosen.
 *
 * @throws {DkvError} DATABASE_NOT_FOUND, DATABASE_REPLACED and others; without a login,
 *   AUTH_REQUIRED
 */
export function contextOf<C extends UnaryContext>(
  context: C,
  call: ServerCall,
): C {
  if (context.inDatabase === null) return context;
  const own = contextByName(context, call);
  const wanted = call.header(DATABASE_ID_HEADER);
  const refusal = refusalOfDatabaseId(wanted, own.service);
  if (refusal === null) return own;
  // A call that names no database goes to the database of its user, but to `default` if its login
  // has expired. The client must then be told to log in again, not that its database is gone.
  const caller = callerOf(call, context);
  throw context.service.admission.refusalOfUnauthenticated(caller) ?? refusal;
}

/**
 * The context for the database that the call's metadata names, whatever the id of that database.
 */
function contextByName<C extends UnaryContext>(
  context: C,
  call: ServerCall,
): C {
  const { service, inDatabase } = context;
  const { database } = call.info;
  if (database === undefined || inDatabase === null) return context;
  // Unauthenticated clients don't learn which databases exist.
  const refusal = service.admission.refusalOfUnauthenticated(
    callerOf(call, context),
  );
  if (refusal !== null) throw refusal;
  try {
    return inDatabase(database) as C;
  } catch (error) {
    throw context.router.errorFor(
      error,
      database,
      call.header(DATABASE_ID_HEADER),
    );
  }
}

/**
 * Returns a function that finds the context for a database. `make` creates a context only once for
 * each replica on this node.
 */
export function contextsByService<C extends UnaryContext>(
  router: DatabaseRouter,
  make: (service: KeyValueService) => C,
): (database: string) => C {
  const known = new WeakMap<KeyValueService, C>();
  return (database) =>
    known.getOrInsertComputed(router.serviceOf(database), make);
}
