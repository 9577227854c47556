/**
 * Opens the console in Chromium, and records everything that a page must never do.
 *
 * @module
 */

// These packages stay out of imports.json, so that no ordinary task downloads them.
// deno-lint-ignore-file no-import-prefix

import { assertEquals } from "@std/assert";
import axe from "npm:axe-core@4.14.2";
import {
  type Browser,
  type BrowserContextOptions,
  chromium,
  type Locator,
  type Page,
  type Route,
} from "npm:playwright-core@1.66.1";
import { WRITE_ID_HEADER } from "../../../proto/formats/write_id.ts";

export type { Browser, Page };

export const NARROW = { width: 390, height: 760 };

/** Runs in the page. Records the labels that reach over the edge of a canvas. */
const WATCH_CANVASES = `{
  globalThis.clippedLabels = new Set();
  const { fillText } = CanvasRenderingContext2D.prototype;
  CanvasRenderingContext2D.prototype.fillText = function (text, x, y) {
    const box = this.measureText(text);
    if (
      x < box.actualBoundingBoxLeft || x + box.actualBoundingBoxRight > this.canvas.width ||
      y < box.actualBoundingBoxAscent || y + box.actualBoundingBoxDescent > this.canvas.height
    ) this.canvas.isConnected && clippedLabels.add(text);
    fillText.call(this, text, x, y);
  };
}`;

/**
 * Runs in the page. Returns the texts that the window or a box cuts off. A box may scroll down, or
 * end its line with an ellipsis. Only editors, dumps of bytes and the table of records may scroll
 * sideways.
 */
const CLIPPED_TEXTS = `{
  const clipped = [...clippedLabels];
  const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
  for (let text; text = texts.nextNode();) {
    const parent = text.parentElement;
    if (!text.data.trim() || !parent.checkVisibility()) continue;
    if (parent.closest(".unseen, th.actions, .dump, .cm-editor, textarea")) continue;
    const range = new Range();
    range.selectNode(text);
    const { left, right, top, bottom } = range.getBoundingClientRect();
    let mayScrollDown = false;
    for (let box = parent; box; box = box.parentElement) {
      const { overflowX, overflowY, textOverflow } = getComputedStyle(box);
      if (overflowX === "visible" && box !== document.documentElement) continue;
      if (textOverflow === "ellipsis" || box.matches(".records") && box.clientWidth > 480) break;
      const edge = box.getBoundingClientRect();
      mayScrollDown ||= overflowY !== "hidden";
      if (
        left < edge.left - 1 || right > edge.right + 1 ||
        !mayScrollDown && (top < edge.top - 1 || bottom > edge.bottom + 1)
      ) clipped.push(text.data);
      if (box.matches("dialog")) break;
    }
  }
  clipped;
}`;

/** Two busy cores can take this long. */
const WAIT_MS = 60_000;

/** Playwright turns off the cache in which browsers keep whole pages for Back and Forward. */
export async function launch(
  { hasBackForwardCache = false } = {},
): Promise<Browser> {
  const paths = Deno.env.get("PATH")!.split(":").map((dir) =>
    `${dir}/chromium`
  );
  for (const path of paths) {
    if (!await Deno.stat(path).catch(() => false)) continue;
    return await chromium.launch({
      executablePath: path,
      args: ["--disable-gpu", "--disable-quic"],
      ignoreDefaultArgs: hasBackForwardCache
        ? ["--disable-back-forward-cache"]
        : [],
    });
  }
  throw new Error("chromium is not on the PATH");
}

/** One tab with its own storage. */
export class Tab implements AsyncDisposable {
  readonly page: Page;
  /**
   * Errors in the browser's console, clipped text, dialogs that a script has opened, and requests
   * to other servers.
   */
  readonly problems: string[] = [];
  readonly #url: string;
  #expectsQuestion = false;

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
    page.on("dialog", (dialog) => {
      if (this.#expectsQuestion) return;
      this.problems.push(`dialog: ${dialog.message()}`);
      dialog.accept();
    });
    page.on("request", (request) => {
      if (new URL(request.url()).origin !== new URL(url).origin) {
        this.problems.push(`request: ${request.url()}`);
      }
    });
  }

  /** `url` is the console's address, without a slash at its end. */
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
    await context.addInitScript(WATCH_CANVASES);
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

  /**
   * Presses a button, answers the questions of its dialog, and confirms. Returns the command that
   * it showed.
   */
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

  /** Answers the question that `cause` makes the browser ask, and returns that question. */
  async answer(yes: boolean, cause: () => Promise<unknown>): Promise<string> {
    this.#expectsQuestion = true;
    const answered = this.page.waitForEvent("dialog").then(async (question) => {
      await (yes ? question.accept() : question.dismiss());
      return question.message();
    });
    const [question] = await Promise.all([answered, cause()]);
    this.#expectsQuestion = false;
    return question;
  }

  /**
   * Holds back the page's calls of a method from the `nth` on, counted from 1, so that a scenario
   * can interfere at a known point. `reached` resolves when the page has made that call. The
   * dry runs of a revert pass, and don't count.
   */
  async hold(
    method: string,
    nth: number,
  ): Promise<{ reached: Promise<void>; release(): Promise<void> }> {
    const reached = Promise.withResolvers<void>();
    const pattern = `**/${method}`;
    let held: Route[] | null = [];
    let calls = 0;
    await this.page.route(pattern, async (route) => {
      const isDryRun = method === "Revert" &&
        !(WRITE_ID_HEADER in route.request().headers());
      if (isDryRun || ++calls < nth || held === null) {
        return await route.continue();
      }
      held.push(route);
      reached.resolve();
    });
    const release = async () => {
      const routes = held!;
      held = null;
      await Promise.all(routes.map((route) => route.continue()));
      await this.page.unroute(pattern);
    };
    return { reached: reached.promise, release };
  }

  /** Forgets the errors that the browser has logged for calls without a connection. */
  excuseFailedCalls(): void {
    const others = this.problems.splice(0)
      .filter((problem) => !problem.includes("net::ERR_"));
    this.problems.push(...others);
  }

  async signIn(user: string, password: string): Promise<void> {
    await this.fill("User", user);
    await this.fill("Password", password);
    await this.press("Sign in");
    await this.see(`Sign out ${user}`);
  }

  /** Records clipped text as a problem, in a narrow and a wide window. */
  async checkClipping(): Promise<void> {
    for (const viewport of [NARROW, this.page.viewportSize()!]) {
      await this.page.setViewportSize(viewport);
      // Charts take their new size in the next frame.
      await this.page.evaluate(
        "new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))",
      );
      for (const text of await this.page.evaluate<string[]>(CLIPPED_TEXTS)) {
        this.problems.push(`clipped at ${viewport.width} px: ${text}`);
      }
    }
  }

  /** Checks for clipped text, and fails on serious findings of axe-core in both color schemes. */
  async assertAccessible(): Promise<void> {
    await this.checkClipping();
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

  /**
   * The bytes that the page has received, with headers. Only the first response counts for each
   * URL, because the number of polls depends on how long the test has taken.
   */
  async transferredBytes(): Promise<number> {
    const responses = await this.page.evaluate<[string, number][]>(
      "performance.getEntries().map(({ name, transferSize = 0 }) => [name, transferSize]).reverse()",
    );
    return new Map(responses).values().reduce((sum, bytes) => sum + bytes, 0);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    // Closing the tab fails its open requests.
    const problems = [...this.problems];
    await this.page.context().close();
    assertEquals(problems, []);
  }
}
