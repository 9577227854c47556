/**
 * The worker of `passwords.ts`: compares a password with a bcrypt hash from etcd. The library is
 * plain JavaScript, and would block the event loop for 100 ms.
 *
 * @module
 */

import { compareSync } from "bcryptjs";

const scope = self as unknown as {
  onmessage: (event: MessageEvent<{ password: string; hash: string }>) => void;
  postMessage(matches: boolean): void;
};

scope.onmessage = ({ data }) =>
  scope.postMessage(compareSync(data.password, data.hash));
