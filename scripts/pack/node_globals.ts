/**
 * The globals of Node that Jest hides from tests with jsdom. The bundles for Node import them from
 * Node's modules, because they couldn't be loaded in such a test otherwise.
 *
 * @module
 */

export { TextDecoder, TextEncoder } from "node:util";
