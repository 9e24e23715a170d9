// Presses buttons and submits the forms of dialogs.

import type { Locator, Page } from "playwright-core";
import { escapeRegex } from "../../src/lib/escape";
import { assertAccessible } from "./browser";

export function press(scope: Page | Locator, name: string): Promise<void> {
  return scope.getByRole("button", { name, exact: true }).click();
}

/**
 * Fills and submits the topmost dialog. A key of `fields` is the start of a label. It waits until the form is gone,
 * unless `staysOpen` is set.
 */
export async function submit(
  page: Page,
  fields: Record<string, string> = {},
  { staysOpen = false, checksAccessibility = false } = {},
): Promise<void> {
  const form = page.getByRole("dialog").last().locator("form");
  for (const [label, value] of Object.entries(fields)) {
    await form.getByLabel(new RegExp(`^${escapeRegex(label)}`)).fill(value);
  }

  // After a nested dialog has closed, the locator would find the form below it.
  const element = await form.elementHandle();
  if (checksAccessibility) await assertAccessible(page);
  await form.locator("[type=submit]").click();
  if (!staysOpen) await element?.waitForElementState("hidden");
}
