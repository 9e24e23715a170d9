// The frame of a screen.

import { type ReactElement, type ReactNode, useEffect } from "react";

interface ScreenProps {
  /** The heading and the document's title. */
  title: string;
  /** Shows the heading. Query screens start with their editor instead, because the top bar names the screen. */
  hasHeading?: boolean;
  /** Content next to the heading, such as badges and buttons. */
  toolbar?: ReactNode;
  className?: string;
  /** Panels. One with the class `fill` takes the remaining height. */
  children: ReactNode;
}

export function Screen({ title, hasHeading, toolbar, className = "", children }: ScreenProps): ReactElement {
  useEffect(() => {
    document.title = `${title} · Tricord`;
  }, [title]);
  return (
    <div className={`screen stack ${className}`}>
      {hasHeading ? (
        <div className="row wrap">
          <h1 className="truncate">{title}</h1>
          {toolbar}
        </div>
      ) : (
        <h1 className="visually-hidden">{title}</h1>
      )}
      {children}
    </div>
  );
}
