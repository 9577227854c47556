/**
 * Runs `dkv`, and ends it without any cleanup after the step with the number `DKV_LAST_STEP`. A
 * step is a renamed or deleted file, or a response to a call that may have changed something. The
 * command never sees that response. With the number 0, any response ends the command.
 *
 * @module
 */

import { main } from "../../cli/main.ts";
import { SocketChannel } from "../../client/transport/socket_channel.ts";

/** Commands poll these methods, so there would be no last step if their responses counted. */
const POLLED = /\/(Status|List\w+)$/;

const lastStep = Number(Deno.env.get("DKV_LAST_STEP"));
let steps = 0;

function step(): void {
  if (++steps < lastStep) return;
  console.error("interrupted by the test");
  Deno.exit(137);
}

const { rename, renameSync, removeSync } = Deno;
Deno.rename = (from, to) => rename(from, to).then(step);
Deno.renameSync = (from, to) => {
  renameSync(from, to);
  step();
};
Deno.removeSync = (path, options) => {
  removeSync(path, options);
  step();
};

const { call } = SocketChannel.prototype;
SocketChannel.prototype.call = function (method, handlers, settings) {
  if (lastStep === 0 || !POLLED.test(method.path)) {
    const onMessage = handlers.onMessage.bind(handlers);
    handlers.onMessage = (...args) => {
      step();
      return onMessage(...args);
    };
  }
  return call.call(this, method, handlers, settings);
};

Deno.exit(await main(Deno.args));
