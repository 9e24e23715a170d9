// The command palette: finds screens, services, dashboards and metrics, and opens IDs and queries.

import { Search } from "lucide-react";
import { type ReactElement, useState } from "react";
import {
  Autocomplete,
  Dialog,
  Header,
  Input,
  Menu,
  MenuItem,
  MenuSection,
  Modal,
  ModalOverlay,
  TextField,
} from "react-aria-components";
import { Notice } from "../components/status";
import { openHref } from "../state/url";
import { type CommandGroup, useCommands } from "./useCommands";

export default function CommandPalette({ onClose }: { onClose(): void }): ReactElement {
  const [text, setText] = useState("");
  const { groups, error, isLoading } = useCommands(text.trim());
  function open(href: string): void {
    onClose();
    openHref(href);
  }
  return (
    <ModalOverlay className="modal-overlay" isOpen isDismissable onOpenChange={onClose}>
      <Modal className="modal palette">
        <Dialog aria-label="Command palette">
          <Autocomplete inputValue={text} onInputChange={setText}>
            <TextField className="palette-input row" aria-label="Search" autoFocus>
              <Search />
              <Input
                className="fill"
                placeholder="Screen, service, dashboard, metric, trace ID, name=value or query"
              />
            </TextField>
            {error && <Notice tone="warning">Some results are missing: {error.message}</Notice>}
            {/* biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard must reach a region that scrolls */}
            <div className="palette-results" tabIndex={0}>
              {/* The key moves the selection to a better match that loads later. */}
              <Menu key={groups[0]?.title} autoFocus="first" className="option-list" aria-label="Results">
                {groups.map((group) => (
                  <CommandSection key={group.title} {...group} onOpen={open} />
                ))}
              </Menu>
            </div>
          </Autocomplete>
          <div className="palette-footer row secondary">
            <span>
              <kbd>↑</kbd> <kbd>↓</kbd> Select
            </span>
            <span>
              <kbd>Enter</kbd> Open
            </span>
            <span>
              <kbd>Esc</kbd> Close
            </span>
            {isLoading && (
              <span className="fill numeric" aria-busy>
                Loading…
              </span>
            )}
          </div>
        </Dialog>
      </Modal>
    </ModalOverlay>
  );
}

function CommandSection({
  title,
  commands,
  onOpen,
}: CommandGroup & { onOpen(href: string): void }): ReactElement {
  return (
    <MenuSection>
      <Header className="secondary">{title}</Header>
      {commands.map(({ label, detail, icon: Icon, href }) => (
        <MenuItem key={href} className="option" textValue={label} onAction={() => onOpen(href)}>
          <Icon />
          <span className="truncate">{label}</span>
          <span className="fill secondary truncate">{detail}</span>
        </MenuItem>
      ))}
    </MenuSection>
  );
}
