// The user's credentials. They stay in this tab's session storage and never enter a URL.

import { createPersistentStore, createStore } from "../lib/store";

/** The value of the Authorization header, or an empty string. */
export const authorization = createPersistentStore("sessionStorage", "tricord.authorization");

/** Whether the server has responded with 401 to the current credentials. */
export const isSignInRequired = createStore(false);

export function bearerAuthorization(token: string): string {
  return `Bearer ${token.trim()}`;
}

export function basicAuthorization(user: string, password: string): string {
  return `Basic ${btoa(String.fromCharCode(...new TextEncoder().encode(`${user}:${password}`)))}`;
}

export function signOut(): void {
  authorization.set("");
  isSignInRequired.set(true);
}
