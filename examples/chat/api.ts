/** The browser's connection. After an interruption, it connects and subscribes again. */

import { QueryClient } from "@tanstack/react-query";
import { createTRPCClient, createWSClient, wsLink } from "@trpc/client";
import { createTRPCOptionsProxy } from "@trpc/tanstack-react-query";
import superjson from "superjson";
import type { Router } from "./router.ts";

const url = location.origin.replace("http", "ws");
const socket = createWSClient({ url, keepAlive: { enabled: true } });
const links = [wsLink<Router>({ client: socket, transformer: superjson })];
export const client = createTRPCClient<Router>({ links });
const queryClient = new QueryClient();
export const api = createTRPCOptionsProxy<Router>({ client, queryClient });
