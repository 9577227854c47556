/**
 * The settings for parts of a node that tests run without a configuration file.
 *
 * @module
 */

import { CONFIG_FILE, type Settings } from "../../base/config.ts";

/** The settings of a file that contains none. */
export function defaultSettings(): Settings {
  return CONFIG_FILE.shape.settings.parse({});
}
