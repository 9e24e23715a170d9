// The level of a log line.

import type { ReactElement } from "react";
import { type LogLevel, toLogLevel } from "../api/logs";
import { type ColorToken, cssColor } from "../lib/colors";
import { NO_VALUE } from "../lib/format";
import "./LogLevel.css";

export const LEVEL_COLORS: Record<LogLevel, ColorToken> = {
  fatal: "--error",
  error: "--error",
  warn: "--warning-fill",
  info: "--series-0",
  debug: "--series-2",
  trace: "--series-3",
  unknown: "--neutral-fill",
};

/** Shows a value of `detected_level` as a colored bar and a word. It is always 48 px wide. */
export function LogLevelLabel({ level: text }: { level: string | undefined }): ReactElement {
  const level = toLogLevel(text);
  return (
    <span className={`log-level log-level-${level}`} style={{ borderColor: cssColor(LEVEL_COLORS[level]) }}>
      {level === "unknown" ? NO_VALUE : level}
    </span>
  );
}
