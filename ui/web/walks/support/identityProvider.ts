// Runs a certified OpenID Connect provider on loopback. Its sign-in page has a link for each user.

import { generateKeyPairSync } from "node:crypto";
import { once } from "node:events";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import Provider from "oidc-provider";

/** The groups of each user. The provider puts them in the UserInfo response, and not in the ID token. */
const GROUPS: Record<string, string[]> = { operator: ["sre"], developer: ["shop"], visitor: [] };
export const SCOPES = ["openid", "profile", "groups"];
export const CLIENT = { client_id: "tricord-ui", client_secret: "client+secret/=" };

async function interact(
  provider: Provider,
  request: IncomingMessage,
  response: ServerResponse,
): Promise<void> {
  const accountId = new URL(request.url ?? "", provider.issuer).searchParams.get("user");
  if (!accountId) {
    const links = [...Object.keys(GROUPS), "cancel"].map((user) => `<a href="?user=${user}">${user}</a>`);
    response.setHeader("content-type", "text/html").end(`<link rel="icon" href="data:,">${links.join(" ")}`);
    return;
  }
  if (accountId === "cancel")
    return provider.interactionFinished(request, response, { error: "access_denied" });

  const grant = new provider.Grant({ accountId, clientId: CLIENT.client_id });
  grant.addOIDCScope(SCOPES.join(" "));
  const consent = { grantId: await grant.save() };
  return provider.interactionFinished(request, response, { login: { accountId }, consent });
}

export async function startIdentityProvider(port: number, redirectUri: string): Promise<void> {
  const key = generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey.export({ format: "jwk" });
  const provider = new Provider(`http://127.0.0.1:${port}`, {
    clients: [{ ...CLIENT, redirect_uris: [redirectUri] }],
    jwks: { keys: [key] },
    pkce: { required: () => true },
    features: { devInteractions: { enabled: false } },
    claims: { openid: ["sub"], profile: ["preferred_username"], groups: ["groups"] },
    findAccount: (_, user) => ({
      accountId: user,
      claims: () => ({ sub: user, preferred_username: `${user}@example.com`, groups: GROUPS[user] }),
    }),
  });

  const handle = provider.callback();
  const server = createServer((request, response) =>
    request.url?.startsWith("/interaction/")
      ? interact(provider, request, response)
      : handle(request, response),
  );
  await once(server.listen(port, "127.0.0.1").unref(), "listening");
}
