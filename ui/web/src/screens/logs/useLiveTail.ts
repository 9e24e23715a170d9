// Follows a query through the streaming tail API.

import { useEffect, useState, useSyncExternalStore } from "react";
import { ApiError, type ApiRequest, type QueryScope, sendRequest } from "../../api/client";
import type { LogRecord } from "../../api/logs";
import { readNdjson } from "../../lib/ndjson";
import { useQueryScope } from "../../state/session";
import { TailBuffer, type TailSnapshot, type TailStatus } from "./TailBuffer";

const INITIAL_LINES = 100;
const RENDER_INTERVAL_MS = 250;
/** The server sends something at least every five seconds, so a longer silence means a broken connection. */
const IDLE_TIMEOUT_MS = 15_000;
const [MIN_BACKOFF_MS, MAX_BACKOFF_MS] = [250, 5000];

/** An error ends the tail. */
export type TailConnection = "connecting" | "connected" | "reconnecting" | Error;

interface TailSession {
  query: string;
  scope: QueryScope;
  buffer: TailBuffer;
  signal: AbortSignal;
  onConnection(connection: TailConnection): void;
  /** Receives the error that causes a reconnection, if the server sent one or is unreachable. */
  onRetry(reason: string | undefined): void;
}

export function tailRequest(query: string, resume?: string): ApiRequest {
  return { path: "/api/v1/logs/tail", params: { query, limit: INITIAL_LINES, resume } };
}

/** Reads one response, and returns how the server ended it. */
async function readResponse(session: TailSession, onData: () => void): Promise<TailStatus["end"]> {
  const { query, scope, buffer } = session;
  const idle = new AbortController();
  let timer = setTimeout(() => idle.abort(), IDLE_TIMEOUT_MS);
  try {
    const signal = AbortSignal.any([session.signal, idle.signal]);
    const { body } = await sendRequest(tailRequest(query, buffer.resume), { ...scope, signal });
    for await (const objects of readNdjson<LogRecord | TailStatus>(body)) {
      clearTimeout(timer);
      timer = setTimeout(() => idle.abort(), IDLE_TIMEOUT_MS);
      onData();
      for (const object of objects) {
        buffer.add(object);
        if ("line" in object || !object.end) continue;
        if (object.error) throw new ApiError(object.error, 400);
        return object.end;
      }
    }
    return undefined;
  } finally {
    clearTimeout(timer);
  }
}

function isPermanent(error: unknown): error is ApiError {
  return error instanceof ApiError && error.status >= 400 && error.status < 500 && error.status !== 429;
}

/** Reads responses until the session is aborted or the query fails. */
async function follow(session: TailSession): Promise<void> {
  let backoffMs = MIN_BACKOFF_MS;
  function onData(): void {
    backoffMs = MIN_BACKOFF_MS;
    session.onConnection("connected");
  }
  session.onConnection("connecting");
  while (!session.signal.aborted) {
    const outcome = await readResponse(session, onData).catch((error: unknown) => error);
    if (session.signal.aborted || outcome === "duration") continue;
    if (isPermanent(outcome)) return session.onConnection(outcome);
    session.onConnection("reconnecting");
    session.onRetry(outcome instanceof ApiError ? outcome.message : undefined);
    await new Promise((resolve) => setTimeout(resolve, backoffMs));
    backoffMs = Math.min(MAX_BACKOFF_MS, 2 * backoffMs);
  }
}

function subscribeToVisibility(listener: () => void): () => void {
  document.addEventListener("visibilitychange", listener);
  return () => document.removeEventListener("visibilitychange", listener);
}

/** Follows `query` while the tab is visible. The caller must remount for another query or scope. */
export function useLiveTail(query: string): {
  snapshot: TailSnapshot;
  connection: TailConnection;
  retryReason?: string;
} {
  const scope = useQueryScope();
  const isHidden = useSyncExternalStore(subscribeToVisibility, () => document.hidden);
  const [buffer] = useState(() => new TailBuffer());
  const [snapshot, setSnapshot] = useState(() => buffer.snapshot());
  const [connection, onConnection] = useState<TailConnection>("connecting");
  const [retryReason, onRetry] = useState<string>();
  useEffect(() => {
    if (isHidden) return;
    const controller = new AbortController();
    follow({ query, scope, buffer, signal: controller.signal, onConnection, onRetry });
    const timer = setInterval(() => setSnapshot(buffer.snapshot()), RENDER_INTERVAL_MS);
    return () => {
      controller.abort();
      clearInterval(timer);
    };
  }, [query, scope, buffer, isHidden]);
  return { snapshot, connection, retryReason: connection === "reconnecting" ? retryReason : undefined };
}
