/**
 * Serves the streams on which clients renew their leases, for dkv's and etcd's API.
 *
 * @module
 */

import type { Status } from "../../base/grpc.ts";
import type { DuplexStream, InvalidRequest } from "./call.ts";
import type { TakeDetour } from "./handler.ts";
import { limitInFlight } from "./flow_control.ts";

/**
 * Serves a stream of lease renewals. They run concurrently; responses are sent in the order of the
 * requests. If `renew` rejects, the stream ends with that error. `takeDetour` may hand the rest of
 * the stream to another node, but only while no response is due.
 */
export function serveRenewals<Request, Response>(
  call: DuplexStream<Request, Response>,
  { renew, toStatus: statusOf, takeDetour }: {
    takeDetour: TakeDetour;
    renew: (request: Request | InvalidRequest) => Promise<Response>;
    toStatus: (error: unknown) => Status;
  },
): void {
  let last = Promise.resolve();
  const begin = limitInFlight(call);
  let unanswered = 0;
  call.on("data", (request, message) => {
    if (unanswered === 0 && takeDetour(message)) return;
    unanswered++;
    const end = begin();
    const renewed = renew(request);
    // A rejection is handled below, perhaps after earlier renewals. Until then, it must not count
    // as unhandled.
    renewed.catch(() => {});
    last = last.then(async () => {
      const response = await renewed;
      unanswered--;
      end();
      if (!call.cancelled) call.write(response);
    }).catch((error) => {
      if (!call.cancelled) call.endWith(statusOf(error));
    });
  });
  call.on("end", () => void last.then(() => call.end()));
}
