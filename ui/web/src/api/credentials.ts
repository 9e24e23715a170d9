// The user's credentials. They normally are a session cookie, which scripts cannot read.

import { createPersistentStore, createStore } from "../lib/store";
import type { SignInMethod } from "./generated";

/** The value of the Authorization header. It is set only if the server could not start a session. */
export const authorization = createPersistentStore("sessionStorage", "tricord.authorization");

/** How the user started the current session. */
export const sessionMethod = createStore<SignInMethod | undefined>(undefined);

/** Whether the server has responded with 401 to the current credentials. */
export const isSignInRequired = createStore(false);

export function bearerAuthorization(token: string): string {
  return `Bearer ${token.trim()}`;
}

export function basicAuthorization(user: string, password: string): string {
  return `Basic ${btoa(String.fromCharCode(...new TextEncoder().encode(`${user}:${password}`)))}`;
}

/** Returns the scheme with which other clients would send the user's credentials, if the user has signed in. */
export function credentialScheme(): "Basic" | "Bearer" | undefined {
  if (sessionMethod.get() === "password" || authorization.get().startsWith("Basic")) return "Basic";
  return sessionMethod.get() || authorization.get() ? "Bearer" : undefined;
}

/** Shows the sign-in form. */
export function requireSignIn(): void {
  authorization.set("");
  sessionMethod.set(undefined);
  isSignInRequired.set(true);
}
