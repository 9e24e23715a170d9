// A titled part of a side panel.

import type { ReactElement, ReactNode } from "react";

interface SectionProps {
  title: string;
  /** Content at the end of the title's row, such as a link. */
  actions?: ReactNode;
  children: ReactNode;
}

export function Section({ title, actions, children }: SectionProps): ReactElement {
  return (
    <section className="section">
      <div className="row">
        <h3 className="fill">{title}</h3>
        {actions}
      </div>
      {children}
    </section>
  );
}
