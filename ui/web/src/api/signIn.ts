// Starts and ends sessions.

import { useLocationProperty } from "wouter/use-browser-location";
import { createPersistentStore, createStore } from "../lib/store";
import { openHref } from "../state/url";
import { ApiError, fetchApi, sendRequest } from "./client";
import { authorization, isSignInRequired, requireSignIn } from "./credentials";
import type { OidcRedirect } from "./generated";

const SESSION_PATH = "/api/v1/session";
const INVITATION_PREFIX = "#invitation=";
const WHOAMI = { path: "/api/v1/whoami" };
/** The page to which the OIDC provider returns the browser. */
export const CALLBACK_SCREEN = "sign-in";

/** The `state` parameter of this tab's OIDC sign-in, a space, and the URL to return to. */
const pendingSignIn = createPersistentStore("sessionStorage", "tricord.pendingSignIn");

/** The message that the sign-in form shows. */
export const signInFailure = createStore("");

/** Signs in with the value of an Authorization header. */
export async function signIn(credentials: string): Promise<void> {
  let hasSession = false;
  try {
    await sendRequest({ path: SESSION_PATH, method: "POST" }, { authorization: credentials });
    hasSession = true;
    await sendRequest(WHOAMI, { authorization: "" });
  } catch (error) {
    // The cookie of an earlier session would make the next request succeed with wrong credentials.
    if (!hasSession && error instanceof ApiError && error.status === 401) throw error;

    // The UI must also work while the metadata group is down, or if the browser blocks cookies.
    await sendRequest(WHOAMI, { authorization: credentials });
    authorization.set(credentials);
  }
  isSignInRequired.set(false);
}

export async function signOut(): Promise<void> {
  await sendRequest({ path: SESSION_PATH, method: "DELETE" }, {}).catch(() =>
    signInFailure.set(
      "Signing out failed, so your session may still be active. Reload the page and try again.",
    ),
  );
  requireSignIn();
}

function callbackUrl(): string {
  return new URL(CALLBACK_SCREEN, location.href).href;
}

/** Leaves the page for the OIDC provider. */
export async function startOidcSignIn(): Promise<void> {
  const params = { redirect_uri: callbackUrl() };
  const { data } = await fetchApi<OidcRedirect>({ path: `${SESSION_PATH}/oidc`, method: "POST", params }, {});
  pendingSignIn.set(`${data.state} ${location.href}`);
  location.assign(data.url);
}

/** Starts a session from the provider's response in the URL, and returns to the page that required the sign-in. */
export async function finishOidcSignIn(): Promise<void> {
  const response = new URLSearchParams(location.search);
  const [state, href = "overview"] = pendingSignIn.get().split(" ");
  pendingSignIn.set("");

  try {
    // A link from someone else must neither sign the user in nor put its text on the page.
    if (!state || state !== response.get("state")) return;

    const code = response.get("code");
    const reason = response.get("error_description") ?? response.get("error");
    if (!code) throw new Error(`The provider rejected the sign-in: ${reason}`);

    const json = { code, state, redirect_uri: callbackUrl() };
    await sendRequest({ path: `${SESSION_PATH}/oidc/callback`, method: "POST", json }, {});
  } catch (error) {
    signInFailure.set((error as Error).message);
    requireSignIn();
  } finally {
    openHref(href, { replace: true });
  }
}

/** Returns the link of an invitation. The secret is in the fragment, which browsers do not send to servers. */
export function invitationUrl(secret: string): string {
  return new URL(`./${INVITATION_PREFIX}${secret}`, location.href).href;
}

export function readInvitationSecret(): string {
  return location.hash.startsWith(INVITATION_PREFIX) ? location.hash.slice(INVITATION_PREFIX.length) : "";
}

export function useInvitationSecret(): string {
  return useLocationProperty(readInvitationSecret);
}
