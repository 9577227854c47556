/**
 * Makes grpc-js open sockets by host name, which only requires permission for `name:port`. By
 * default, grpc-js resolves the name itself and connects to the IP address. That requires
 * permission for all ports of the name, and for IP addresses that aren't known in advance.
 *
 * @module
 */

import { clearImmediate, setImmediate } from "node:timers";
import { experimental } from "@grpc/grpc-js";
import { parseHostPort } from "./host_port.ts";

const SCHEME = "dkv";

/** Passes `host:port` on unchanged. */
class NameResolver {
  readonly #report: () => void;
  #immediate: NodeJS.Immediate | undefined;

  constructor(
    target: { readonly path: string },
    listener: Parameters<typeof experimental.createResolver>[1],
  ) {
    // The address may come from another node. If it is invalid, calls fail as unavailable.
    const parsed = parseHostPort(target.path);
    const endpoints = typeof parsed === "string"
      ? []
      : [{ addresses: [parsed] }];
    this.#report = () =>
      listener(experimental.statusOrFromValue(endpoints), {}, null, "");
  }

  /** grpc-js expects the result in a later iteration of the event loop. */
  updateResolution(): void {
    this.destroy();
    this.#immediate = setImmediate(this.#report);
  }

  destroy(): void {
    clearImmediate(this.#immediate);
  }

  static getDefaultAuthority(target: { readonly path: string }): string {
    return target.path;
  }
}

experimental.registerResolver(SCHEME, NameResolver);

/** `host:port` as the target of a grpc-js client or server. */
export function targetOf(address: string): string {
  return `${SCHEME}:${address}`;
}
