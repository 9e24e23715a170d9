// Loads the pending and firing alerts with their services and incidents.

import { useEffect, useEffectEvent } from "react";
import type { AlertsData } from "./alerts";
import { type ApiQuery, useApi } from "./useApi";

const ANALYSIS_POLL_INTERVAL_MS = 1000;

/** Reloads the alerts without waiting for the next refresh while the server looks for their cause. */
export function useAlerts(isEnabled = true): ApiQuery<AlertsData> {
  const query = useApi<AlertsData>(
    isEnabled ? { path: "/api/v1/alerts", params: { incidents: "true" } } : undefined,
  );
  const isWaiting =
    !query.isLoading &&
    !query.error &&
    query.response?.data.alerts.some(({ incident }) => incident?.analyzing);
  const reload = useEffectEvent(() => document.hidden || query.retry());
  useEffect(() => {
    const timer = isWaiting ? setInterval(() => reload(), ANALYSIS_POLL_INTERVAL_MS) : undefined;
    return () => clearInterval(timer);
  }, [isWaiting]);
  return query;
}
