/**
 * The program behind `deno task console`.
 *
 * @module
 */

import { launch } from "./browser.ts";
import { runClient } from "./client.ts";
import { measure } from "./measure.ts";
import { runScenarios } from "./scenarios.ts";
import { takeScreenshots } from "./screenshots.ts";

const [command, argument] = Deno.args;
const browser = await launch();
try {
  if (command === "test") await runScenarios(browser, argument);
  else if (command === "client") await runClient(browser);
  else if (command === "screenshots") await takeScreenshots(browser, argument);
  else await measure(browser, Number(argument ?? 2_000_000));
} finally {
  await browser.close();
}
