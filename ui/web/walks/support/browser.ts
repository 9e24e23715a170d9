// Drives Chromium. Console errors, violations of the content security policy and external requests fail a walk.

import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { delimiter, join } from "node:path";
import axe from "axe-core";
import { type Browser, type BrowserContextOptions, chromium, type Page } from "playwright-core";
import { poll } from "./server";

const ACTION_TIMEOUT_MS = 30_000;
let browser: Promise<Browser> | undefined;

function findChromium(): string {
  const names = ["chromium", "chromium-browser", "google-chrome"];
  const candidates = (process.env.PATH ?? "")
    .split(delimiter)
    .flatMap((dir) => names.map((name) => join(dir, name)));
  const path = process.env.CHROMIUM_BIN ?? candidates.find(existsSync);
  if (!path) throw new Error("install chromium, or set CHROMIUM_BIN");
  return path;
}

export async function closeBrowser(): Promise<void> {
  await (await browser)?.close();
  browser = undefined;
}

export interface WalkOptions extends BrowserContextOptions {
  /** Whether the walk expects failed API requests, which Chromium logs as console errors. */
  expectsFailedRequests?: boolean;
  /** Another origin to which the page may send requests. */
  allowedOrigin?: string;
  /** Runs before the page opens its URL. */
  prepare?(page: Page): Promise<unknown>;
}

/** Opens `url` in a new browser profile, runs `steps`, and fails if the page has reported a problem. */
export async function walk<T>(
  url: string,
  steps: (page: Page) => Promise<T>,
  options: WalkOptions = {},
): Promise<T> {
  browser ??= chromium.launch({ executablePath: findChromium(), args: ["--disable-gpu", "--disable-quic"] });
  const context = await (await browser).newContext({
    viewport: { width: 1440, height: 900 },
    timezoneId: "UTC",
    permissions: ["clipboard-read", "clipboard-write"],
    ...options,
  });
  context.setDefaultTimeout(ACTION_TIMEOUT_MS);
  const problems: string[] = [];
  context.on("weberror", (error) => problems.push(String(error.error().stack)));
  context.on("dialog", (dialog) => problems.push(`dialog: ${dialog.message()}`));
  context.on("console", (message) => {
    // The editor validates drafts, and the server responds to an unfinished one with status 400.
    const isDraft = message.location().url.includes("/format_query?") && message.text().includes("400");
    const isExpected =
      (options.expectsFailedRequests || isDraft) && message.text().startsWith("Failed to load resource");
    if (message.type() === "error" && !isExpected)
      problems.push(`${message.text()} (${message.location().url})`);
  });
  context.on("request", (request) => {
    if (![new URL(url).origin, options.allowedOrigin].includes(new URL(request.url()).origin))
      problems.push(`external request: ${request.url()}`);
  });
  try {
    const page = await context.newPage();
    // tsx wraps named functions in this helper, also in the functions that a walk evaluates in the page.
    await page.addInitScript("globalThis.__name = (value) => value");
    await options.prepare?.(page);
    await page.goto(url);
    const result = await steps(page);
    assert.deepEqual(problems, []);
    return result;
  } catch (cause) {
    const page = context.pages()[0];
    const text = await page?.locator("body").innerText().catch(String);
    throw new Error(`${cause}\nat ${page?.url()}\n${problems.join("\n")}\n${text?.slice(0, 2000)}`, {
      cause,
    });
  } finally {
    await context.close();
  }
}

/** Waits until the screen has rendered and none of its panels is loading. */
export async function settle(page: Page): Promise<void> {
  // One response can start another request, so the page must stay idle for a few frames.
  const isIdle = async (): Promise<boolean> => {
    for (let frame = 0; frame < 5; frame++) {
      if (!document.querySelector("h1") || document.querySelector("[aria-busy=true]")) return false;
      await new Promise(requestAnimationFrame);
    }
    return true;
  };
  await poll("the page to finish loading", () => page.evaluate(isIdle));
}

/** Returns the text of the file that `start` downloads. */
export async function readDownload(page: Page, start: () => Promise<void>): Promise<string> {
  const [download] = await Promise.all([page.waitForEvent("download"), start()]);
  return readFile(await download.path(), "utf8");
}

/** Fails if axe finds a serious or critical accessibility violation on the page. */
export async function assertAccessible(page: Page): Promise<void> {
  await settle(page);
  // The check is for the settled page, but a periodic reload can dim a panel while axe measures its contrast.
  await page.evaluate(() => {
    const sheet = new CSSStyleSheet();
    sheet.replaceSync('.query-result[aria-busy="true"] { opacity: 1; }');
    document.adoptedStyleSheets = [sheet];
  });

  await page.evaluate(axe.source);
  const { violations } = await page.evaluate<axe.AxeResults>(
    "axe.run({ resultTypes: ['violations'], preload: false })",
  );
  const serious = violations.filter(({ impact }) => impact === "serious" || impact === "critical");
  assert.deepEqual(
    serious.map(({ id, nodes }) => `${id}: ${nodes[0]?.html} ${nodes[0]?.failureSummary}`),
    [],
  );
}
