/**
 * Runs `dkv` like `node.ts`, with sessions that last seconds instead of an hour.
 *
 * @module
 */

import { LIMITS } from "../../base/limits.ts";
import { SHORT_SESSIONS } from "./short_sessions.ts";

Object.assign(LIMITS, SHORT_SESSIONS);
await import("./node.ts");
