// Signs in through a real OpenID Connect provider, and manages tokens.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, test } from "node:test";
import type { Page } from "playwright-core";
import { assertAccessible, closeBrowser, walk } from "./support/browser";
import { CLIENT, SCOPES, startIdentityProvider } from "./support/identityProvider";
import { reservePort } from "./support/ports";
import { poll, startServer, temporaryDirectory } from "./support/server";
import { sendSamples } from "./support/telemetry";

const providerPort = await reservePort();
const issuer = `http://127.0.0.1:${providerPort}`;
const OPTIONS = { expectsFailedRequests: true, allowedOrigin: issuer };

const accessPath = join(temporaryDirectory(), "access.yaml");
const grants = [
  { claim: "groups", value: "sre", tenants: ["*"], rights: ["read", "admin"] },
  { claim: "groups", value: "shop", tenants: ["shop"], rights: ["read"] },
];
writeFileSync(
  accessPath,
  JSON.stringify({ oidc: { issuer, audience: "tricord", sign_in: { ...CLIENT, scopes: SCOPES }, grants } }),
);

const server = await startServer(`--access=${accessPath}`);
await startIdentityProvider(providerPort, `${server.url}/ui/sign-in`);
after(async () => {
  await closeBrowser();
  await server.stop();
});

async function leaveForProvider(page: Page): Promise<void> {
  await page.getByRole("button", { name: "Continue to your identity provider" }).click();
  await page.getByRole("link", { name: "cancel" }).waitFor();
}

async function signInAs(page: Page, user: string): Promise<void> {
  await leaveForProvider(page);
  await page.getByRole("link", { name: user }).click();
}

test("a user returns to the original link, stays signed in across tabs and restarts, and signs out", () => {
  const link = `${server.url}/ui/metrics?q=vector%281%29`;

  async function steps(page: Page): Promise<void> {
    await assertAccessible(page);
    await leaveForProvider(page);
    // No process keeps state during a sign-in, so another proxy could finish it too.
    await server.restart();
    await page.getByRole("link", { name: "developer" }).click();
    await page.getByText("1 series").waitFor();
    assert.equal(page.url(), link);
    // The editor loads after the result, and the restart must not interrupt it.
    await page.locator(".cm-editor").waitFor();

    const cookies = await page.context().cookies();
    const [session, ...others] = cookies.filter(({ name }) => name.startsWith("tricord_"));
    assert.deepEqual([session?.httpOnly, session?.sameSite, others], [true, "Strict", []]);

    await server.restart();
    const tab = await page.context().newPage();
    await tab.goto(`${server.url}/ui/status?tab=tokens`);
    await tab.getByText("Tokens are for administrators").waitFor();
    await tab.getByRole("button", { name: "Settings" }).click();
    await tab.getByText("developer@example.com").waitFor();
    await tab.getByRole("button", { name: "Sign out" }).click();
    await tab.getByRole("heading", { name: "Sign in to Tricord" }).waitFor();

    // A copy of the cookie is useless too.
    await page.context().addCookies(cookies);
    await page.reload();
    await page.getByRole("heading", { name: "Sign in to Tricord" }).waitFor();
  }
  return walk(link, steps, OPTIONS);
});

test("a cancelled sign-in and a user without a grant get explanations", () =>
  walk(
    `${server.url}/ui/logs`,
    async (page) => {
      await signInAs(page, "cancel");
      await page.getByText("The provider rejected the sign-in: access_denied").waitFor();
      await signInAs(page, "visitor");
      await page.getByText("No OIDC grant matches the claims of visitor@example.com").waitFor();
      assert.equal(page.url(), `${server.url}/ui/logs`);
    },
    OPTIONS,
  ));

test("an authorization code works only in the browser that requested it", () =>
  walk(
    `${server.url}/ui/logs`,
    async (page) => {
      await leaveForProvider(page);
      await page.context().clearCookies({ name: /^tricord_/ });
      await page.getByRole("link", { name: "operator" }).click();
      await page.getByText("The sign-in has expired or was started in another browser").waitFor();
    },
    OPTIONS,
  ));

test("an administrator creates a token, and revokes it", () =>
  walk(
    `${server.url}/ui/status?tab=tokens`,
    async (page) => {
      await signInAs(page, "operator");
      await page.getByText("No tokens").waitFor();
      await page.getByRole("button", { name: "New token" }).click();
      await page.getByLabel("Name").fill("collector");
      await page.getByLabel("Tenants").fill("shop");
      await page.getByRole("button", { name: "Write" }).click();
      await assertAccessible(page);
      await page.getByRole("button", { name: "Create", exact: true }).click();

      const headers = { Authorization: `Bearer ${await page.getByText(/^tricord_/).innerText()}` };
      await sendSamples({ url: server.url, headers }, ["orders 1"]);
      await page.getByRole("button", { name: "Close" }).click();
      await page.getByRole("row", { name: /collector shop read, write/ }).waitFor();
      await assertAccessible(page);

      await page.getByRole("button", { name: "New token" }).click();
      await page.getByLabel("Name").fill("collector");
      await page.keyboard.press("Enter");
      await page.getByText("Token collector exists").waitFor();
      await page.getByRole("button", { name: "Cancel" }).click();

      await page.getByRole("button", { name: "Revoke collector" }).click();
      await page.getByRole("dialog").getByRole("button", { name: "Revoke" }).click();
      await page.getByText("No tokens").waitFor();
      await poll(
        "the revocation",
        async () => (await fetch(`${server.url}/api/v1/whoami`, { headers })).status === 401,
      );
    },
    OPTIONS,
  ));
