// Small components that show a state. A status always has an icon or a word in addition to its color.

import { CircleAlert, CircleCheck, Info, type LucideIcon, SearchX, TriangleAlert } from "lucide-react";
import type { ReactElement, ReactNode } from "react";
import { type ColorToken, cssColor, serviceColor } from "../lib/colors";
import { useTimeRange, widenTimeRange } from "../state/timeRange";
import { Button } from "./Button";
import "./status.css";

export type Tone = "neutral" | "accent" | "ok" | "warning" | "error";

const TONE_ICONS: Record<Tone, LucideIcon> = {
  neutral: Info,
  accent: Info,
  ok: CircleCheck,
  warning: TriangleAlert,
  error: CircleAlert,
};

interface BadgeProps {
  tone?: Tone;
  icon?: LucideIcon;
  children: ReactNode;
}

export function Badge({ tone = "neutral", icon: Icon, children }: BadgeProps): ReactElement {
  return (
    <span className={`badge tone-${tone}`}>
      {Icon && <Icon />}
      <span className="truncate">{children}</span>
    </span>
  );
}

/** A message across the width of a panel or a screen. */
export function Notice({
  tone = "neutral",
  icon,
  action,
  children,
}: BadgeProps & { action?: ReactNode }): ReactElement {
  const Icon = icon ?? TONE_ICONS[tone];
  return (
    <div className={`notice tone-${tone}`} role={tone === "error" ? "alert" : "status"}>
      <Icon />
      <div className="fill">{children}</div>
      {action}
    </div>
  );
}

interface EmptyStateProps {
  icon?: LucideIcon;
  title: string;
  /** An explanation, or the next step. */
  children?: ReactNode;
  action?: ReactNode;
}

export function EmptyState({ icon: Icon = SearchX, title, children, action }: EmptyStateProps): ReactElement {
  return (
    <div className="empty-state">
      <Icon />
      <strong>{title}</strong>
      {children && <p className="secondary">{children}</p>}
      {action && <div className="row wrap">{action}</div>}
    </div>
  );
}

/** The empty result of a query, with an offer to search a longer time range. */
export function NoResults(props: Omit<EmptyStateProps, "action">): ReactElement {
  const range = useTimeRange();
  return (
    <EmptyState
      {...props}
      action={<Button onPress={() => widenTimeRange(range, 6)}>Widen the time range</Button>}
    />
  );
}

export function Swatch({ color }: { color: ColorToken }): ReactElement {
  return <span className="swatch" style={{ background: cssColor(color) }} />;
}

/** The name of a service with its color. */
export function ServiceName({ name }: { name: string }): ReactElement {
  return (
    <span className="service-name">
      <Swatch color={serviceColor(name)} />
      <span className="truncate">{name}</span>
    </span>
  );
}

/** A bar that is filled to `share`, a ratio between 0 and 1. Show the number next to it. */
export function ShareBar({ share, color }: { share: number; color: ColorToken }): ReactElement {
  return (
    <span className="share-bar">
      <span style={{ width: `${share * 100}%`, background: cssColor(color) }} />
    </span>
  );
}
