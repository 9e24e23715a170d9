// Describes the bar or the state that the user has clicked, with its data links.

import { X } from "lucide-react";
import type { ReactElement } from "react";
import { IconButton } from "../../../components/Button";
import { Anchors } from "../DashboardLinks";
import type { ResolvedLink } from "../model/links";

export interface SelectedValue {
  text: string;
  links?: ResolvedLink[];
}

export function Selection({ text, links = [], onClose }: SelectedValue & { onClose(): void }): ReactElement {
  return (
    <nav className="row wrap dashboard-spike" aria-label="Selection">
      {text}
      <Anchors links={links} />
      <IconButton isSmall icon={X} label="Close" onPress={onClose} />
    </nav>
  );
}
