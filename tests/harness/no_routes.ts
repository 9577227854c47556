/**
 * The options of a port that serves only gRPC.
 *
 * @module
 */

import { HttpRoutes } from "../../service/server/http_routes.ts";

export const NO_ROUTES = {
  routes: new HttpRoutes({
    routes: [],
    hostNames: new Set(),
    notFound: "Not found",
    onFatalError: () => {},
  }),
};
