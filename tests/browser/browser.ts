/**
 * Opens the console in Chromium, and records everything that a page must never do.
 *
 * @module
 */

import { assertEquals } from "@std/assert";
import axe from "npm:axe-core@4.14.1";
import {
  type Browser,
  type BrowserContextOptions,
  chromium,
  type Locator,
  type Page,
} from "npm:playwright-core@1.66.1";

export type { Browser };

/** Two busy cores can take this long. */
const WAIT_MS = 60_000;

export async function launch(): Promise<Browser> {
  const paths = Deno.env.get("PATH")!.split(":").map((dir) =>
    `${dir}/chromium`
  );
  for (const path of paths) {
    if (!await Deno.stat(path).catch(() => false)) continue;
    return await chromium.launch({
      executablePath: path,
      args: ["--disable-gpu", "--disable-quic"],
    });
  }
  throw new Error("chromium is not on the PATH");
}

/** One tab with its own storage. */
export class Tab implements AsyncDisposable {
  readonly page: Page;
  /** Errors in the browser's console, dialogs that a script has opened, and requests to other servers. */
  readonly problems: string[] = [];
  readonly #url: string;

  private constructor(page: Page, url: string) {
    this.page = page;
    this.#url = url;
    page.setDefaultTimeout(WAIT_MS);
    page.on("console", (message) => {
      if (message.type() === "error") {
        this.problems.push(`${message.text()} ${message.location().url}`);
      }
    });
    page.on(
      "pageerror",
      (error) => this.problems.push(error.stack ?? error.message),
    );
    page.on(
      "dialog",
      (dialog) => this.problems.push(`dialog: ${dialog.message()}`),
    );
    page.on("request", (request) => {
      if (new URL(request.url()).origin !== url) {
        this.problems.push(`request: ${request.url()}`);
      }
    });
  }

  /** `url` is the origin of a node's port for HTTP. */
  static async open(
    browser: Browser,
    url: string,
    options: BrowserContextOptions = {},
  ): Promise<Tab> {
    const context = await browser.newContext({
      ignoreHTTPSErrors: true,
      locale: "en-US",
      ...options,
    });
    return new Tab(await context.newPage(), url);
  }

  /** `place` is such as `keys?key=a`. */
  async go(place: string): Promise<void> {
    await this.page.goto(`${this.#url}/#/${place}`);
  }

  async see(
    text: string | RegExp,
    within: Locator | Page = this.page,
  ): Promise<void> {
    await within.getByText(text).first().waitFor();
  }

  async press(
    name: string | RegExp,
    within: Locator | Page = this.page,
  ): Promise<void> {
    await within.getByRole("button", { name, exact: true }).first().click();
  }

  async follow(name: string | RegExp): Promise<void> {
    await this.page.getByRole("link", { name }).first().click();
  }

  async fill(
    label: string,
    text: string,
    within: Locator | Page = this.page,
  ): Promise<void> {
    await within.getByLabel(label).first().fill(text);
  }

  get dialog(): Locator {
    return this.page.getByRole("dialog");
  }

  /** Presses a button, answers the questions of its dialog, and confirms. Returns the command that it showed. */
  async act(
    name: string | RegExp,
    verb: string | RegExp,
    answers: Record<string, string> = {},
  ): Promise<string> {
    await this.press(name);
    for (const [label, text] of Object.entries(answers)) {
      await this.fill(label, text, this.dialog);
    }
    const command = await this.dialog.locator(".command code").innerText();
    await this.press(verb, this.dialog);
    await this.dialog.getByRole("button", { name: "Cancel" }).waitFor({
      state: "hidden",
    });
    return command;
  }

  async signIn(user: string, password: string): Promise<void> {
    await this.fill("User", user);
    await this.fill("Password", password);
    await this.press("Sign in");
    await this.see(`Sign out ${user}`);
  }

  /** Fails on serious findings of axe-core, in both color schemes. */
  async assertAccessible(): Promise<void> {
    await this.page.evaluate(axe.source);
    for (const colorScheme of ["dark", "light"] as const) {
      await this.page.emulateMedia({ colorScheme });
      const { violations } = await this.page.evaluate<axe.AxeResults>(
        "axe.run()",
      );
      const serious = violations.filter(({ impact }) =>
        impact === "serious" || impact === "critical"
      );
      assertEquals(
        serious.flatMap(({ id, nodes }) =>
          nodes.map(({ html }) => `${id}: ${html}`)
        ),
        [],
      );
    }
  }

  /** The bytes that the page has received, with headers. */
  transferredBytes(): Promise<number> {
    return this.page.evaluate(
      "performance.getEntries().reduce((sum, { transferSize = 0 }) => sum + transferSize, 0)",
    );
  }

  async [Symbol.asyncDispose](): Promise<void> {
    // Closing the tab fails its open requests.
    const problems = [...this.problems];
    await this.page.context().close();
    assertEquals(problems, []);
  }
}
