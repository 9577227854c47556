/**
 * The store keeps the names of users and roles as their UTF-8 bytes, like keys, which gives them
 * the same order as in etcd. This module converts between a text and such a _name_: a string with
 * one character for each byte.
 *
 * @module
 */

import { Buffer } from "node:buffer";

export function toName(text: string): string {
  return Buffer.from(text).toString("latin1");
}

export function fromName(name: string): string {
  return Buffer.from(name, "latin1").toString();
}
