/**
 * The only type of the node that the package `dkv` declares.
 *
 * @module
 */

export type { Settings } from "../base/config.ts";
