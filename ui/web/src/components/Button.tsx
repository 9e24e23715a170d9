// Buttons.

import { Check, Copy, type LucideIcon } from "lucide-react";
import { type ReactElement, type ReactNode, useEffect, useState } from "react";
import {
  Button as AriaButton,
  type ButtonProps as AriaButtonProps,
  ToggleButton,
} from "react-aria-components";
import { copyText } from "../lib/browser";
import "./controls.css";
import { WithTooltip } from "./Overlay";

const COPIED_DISPLAY_MS = 1500;

export type ButtonVariant = "default" | "primary" | "quiet";

interface ButtonProps extends Omit<AriaButtonProps, "children" | "className"> {
  variant?: ButtonVariant;
  icon?: LucideIcon;
  children: ReactNode;
}

export function Button({ variant = "default", icon: Icon, children, ...props }: ButtonProps): ReactElement {
  return (
    <AriaButton {...props} className={`button ${variant}`}>
      {Icon && <Icon />}
      {children}
    </AriaButton>
  );
}

interface IconButtonProps extends Omit<ButtonProps, "children"> {
  icon: LucideIcon;
  /** The tooltip and the accessible name. */
  label: string;
  /** Makes the button fit into a row of 22 px. */
  isSmall?: boolean;
}

export function IconButton({
  variant = "quiet",
  icon: Icon,
  label,
  isSmall,
  ...props
}: IconButtonProps): ReactElement {
  return (
    <WithTooltip text={label}>
      <AriaButton
        {...props}
        aria-label={label}
        className={`button icon-only ${variant} ${isSmall ? "small" : ""}`}
      >
        <Icon />
      </AriaButton>
    </WithTooltip>
  );
}

interface ToggleProps {
  icon?: LucideIcon;
  isSelected: boolean;
  onChange(isSelected: boolean): void;
  children: ReactNode;
}

/** A button that turns an option on and off. */
export function Toggle({ icon: Icon, children, ...props }: ToggleProps): ReactElement {
  return (
    <ToggleButton {...props} className="button default">
      {Icon && <Icon />}
      {children}
    </ToggleButton>
  );
}

interface CopyButtonProps {
  label: string;
  getText(): string;
  icon?: LucideIcon;
  isIconOnly?: boolean;
  isSmall?: boolean;
}

export function CopyButton({
  label,
  getText,
  icon = Copy,
  isIconOnly,
  isSmall,
}: CopyButtonProps): ReactElement {
  const [isCopied, setIsCopied] = useState(false);
  useEffect(() => {
    const timer = isCopied ? setTimeout(setIsCopied, COPIED_DISPLAY_MS, false) : undefined;
    return () => clearTimeout(timer);
  }, [isCopied]);
  const props = {
    icon: isCopied ? Check : icon,
    onPress: () => copyText(getText()).then(() => setIsCopied(true)),
  };
  return isIconOnly ? (
    <IconButton {...props} label={label} isSmall={isSmall} />
  ) : (
    <Button {...props}>{label}</Button>
  );
}
