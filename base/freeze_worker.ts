/**
 * The program of the witness thread of `freezes.ts`.
 *
 * @module
 */

import { countAwakeTime } from "./freeze_witness.ts";

self.addEventListener("message", (event) => {
  countAwakeTime((event as MessageEvent<Int32Array<SharedArrayBuffer>>).data);
});
