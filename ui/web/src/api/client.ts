// The HTTP client of all Tricord APIs. Only a confirmed action may send a request that changes data, so opening a URL
// never does.

import { quoteShell } from "../lib/escape";
import { confirmDiscard } from "../state/unsavedEdits";
import { type Params, toSearchParams } from "../state/url";
import { authorization, credentialScheme, requireSignIn } from "./credentials";
import { collectWarnings } from "./warnings";

export interface ApiRequest {
  /** The path on the server, such as `/api/v1/query`. */
  path: string;
  params?: Params;
  /** Sends the parameters as a POST form, because they may be too long for a URL. */
  isForm?: boolean;
  /** The method of a request that changes data. */
  method?: "PUT" | "POST" | "DELETE";
  /** A YAML or JSON document. */
  body?: string;
  /** A value to send as the body, with JSON's content type. */
  json?: object;
  /** Makes a change fail with status 412 if its target exists. */
  isCreateOnly?: boolean;
  /** Makes a change fail with status 412 unless its target still has this ETag. */
  ifMatch?: string;
  /** Separates the cached responses of a custom loader from those of the plain request. It is not sent. */
  variant?: string;
}

export interface ApiResponse<T> {
  /** The JSON body without the Prometheus envelope, or the text of any other body. */
  data: T;
  /** The server's warnings, including missing clusters and missing or possibly stale shards. */
  warnings: string[];
  /** PromQL's informational notes, such as the resolution of downsampled data. */
  infos?: string[];
  durationMs: number;
}

/** The data that a query reads. It is part of the query's cache key. */
export interface QueryScope {
  tenant: string;
  /** The selected clusters, joined by commas, or an empty string for all clusters. */
  clusters: string;
}

export interface RequestOptions extends Partial<QueryScope> {
  signal?: AbortSignal;
  /** Credentials to try instead of the current ones. */
  authorization?: string;
  /** Replaces `JSON.parse` in `fetchApi`. */
  parseJson?(text: string): unknown;
}

export class ApiError extends Error {
  /** @param status The HTTP status, or 0 if the server did not respond. */
  constructor(
    message: string,
    readonly status: number,
  ) {
    super(message);
  }
}

/** Returns the absolute URL of a request, including the path prefix of a reverse proxy. */
export function requestUrl({ path, params = {} }: ApiRequest): string {
  const url = new URL(`..${path}`, location.href);
  url.search = String(toSearchParams(params));
  return url.href;
}

/** Sends a request and returns the successful response with an unread body. */
export async function sendRequest(request: ApiRequest, options: RequestOptions): Promise<Response> {
  const credentials = options.authorization ?? authorization.get();
  const { clusters } = options;
  const headers = {
    // The server accepts the session cookie only with this header. It also keeps a 401 response from opening the
    // browser's password dialog.
    "X-Tricord-UI": location.protocol.slice(0, -1),
    Accept: "application/json",
    ...(request.json && { "Content-Type": "application/json" }),
    ...(request.isCreateOnly && { "If-None-Match": "*" }),
    ...(request.ifMatch && { "If-Match": request.ifMatch }),
    ...(credentials && { Authorization: credentials }),
    ...(options.tenant && { "X-Scope-OrgID": options.tenant }),
    ...(clusters && { "X-Tricord-Clusters": clusters }),
    // Screens show the warnings of what they read. A change must not rest on incomplete data.
    ...(!request.method && { "X-Tricord-Partial-Response": "allow" }),
  };
  if (Object.values(headers).some((value) => /[^ -~]/.test(value))) {
    throw new ApiError(
      "Tenant names, cluster names and tokens may only contain printable ASCII characters.",
      400,
    );
  }
  const { path, params = {}, isForm, method, json, body = json && JSON.stringify(json) } = request;
  const url = requestUrl(isForm ? { path } : request);
  const content = isForm ? { method: "POST", body: toSearchParams(params) } : { method, body };
  const response = await fetch(url, { ...content, headers, signal: options.signal }).catch((error) => {
    throw options.signal?.aborted ? error : new ApiError("Cannot reach the Tricord server.", 0);
  });
  if (response.ok) return response;
  if (response.status === 401 && credentials === authorization.get()) {
    confirmDiscard(
      requireSignIn,
      "Your session has ended. To save your changes, first sign in from another tab.",
    );
  }
  throw new ApiError(await readErrorMessage(response), response.status);
}

async function readErrorMessage(response: Response): Promise<string> {
  const fallback = `The server responded with status ${response.status}.`;
  const text = (await response.text()).trim();
  // An HTML error page comes from a reverse proxy.
  if (response.headers.get("content-type")?.includes("html")) return fallback;
  try {
    const body = JSON.parse(text);
    // Alertmanager's API responds with a JSON string.
    return typeof body === "string" ? body : String(body.error ?? body.message ?? text);
  } catch {
    return text || fallback;
  }
}

export async function fetchApi<T>(request: ApiRequest, options: RequestOptions): Promise<ApiResponse<T>> {
  const startMs = performance.now();
  const response = await sendRequest(request, options);
  const isJson = response.headers.get("content-type")?.startsWith("application/json");
  const text = await response.text();
  const body = isJson ? (options.parseJson ?? JSON.parse)(text) : text;
  return {
    data: body?.status === "success" && "data" in body ? body.data : body,
    warnings: collectWarnings(response.headers, body?.warnings ?? []),
    infos: body?.infos,
    durationMs: performance.now() - startMs,
  };
}

/** Returns a curl command for a request. Credentials appear as variables, never as their values. */
export function toCurl(request: ApiRequest, scope: QueryScope): string {
  const { path, params = {}, isForm } = request;
  const { clusters } = scope;
  const parts = [
    `curl ${isForm ? "" : "-G "}${quoteShell(requestUrl({ path }))}`,
    ...curlSessionFlags(scope.tenant),
    ...(clusters ? [`-H ${quoteShell(`X-Tricord-Clusters: ${clusters}`)}`] : []),
  ];
  for (const [name, value] of toSearchParams(params)) {
    parts.push(`--data-urlencode ${quoteShell(`${name}=${value}`)}`);
  }
  return parts.join(" \\\n  ");
}

/** Returns the curl flags for the tenant and for the kind of credentials in use. */
export function curlSessionFlags(tenant: string): string[] {
  const flags = [`-H ${quoteShell(`X-Scope-OrgID: ${tenant}`)}`];
  if (credentialScheme() === "Bearer") flags.push('-H "Authorization: Bearer $TRICORD_TOKEN"');
  if (credentialScheme() === "Basic") flags.push('-u "$TRICORD_USER:$TRICORD_PASSWORD"');
  return flags;
}
