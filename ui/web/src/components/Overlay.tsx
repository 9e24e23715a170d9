// Tooltips, menus, popovers and modal dialogs.

import { type LucideIcon, X } from "lucide-react";
import type { ReactElement, ReactNode } from "react";
import {
  Button,
  Dialog,
  DialogTrigger,
  Heading,
  Menu,
  MenuItem,
  MenuTrigger,
  Modal,
  ModalOverlay,
  Popover,
  Tooltip,
  TooltipTrigger,
} from "react-aria-components";
import { useUnsavedEdits } from "../state/unsavedEdits";
import { useFormChanges } from "./useFormChanges";
import "./overlays.css";

interface TooltipProps {
  text: string;
  placement?: "bottom" | "right";
  /** A React Aria button, or an element inside `Focusable`. */
  children: ReactElement;
}

export function WithTooltip({ text, placement = "bottom", children }: TooltipProps): ReactElement {
  return (
    <TooltipTrigger delay={400} closeDelay={0}>
      {children}
      <Tooltip className="tooltip" placement={placement} offset={6}>
        {text}
      </Tooltip>
    </TooltipTrigger>
  );
}

export interface MenuAction {
  label: string;
  icon?: LucideIcon;
  run(): void;
}

interface ActionMenuProps {
  trigger: ReactElement;
  /** Items that are false are left out. */
  actions: readonly (MenuAction | false | undefined)[];
}

export function ActionMenu({ trigger, actions }: ActionMenuProps): ReactElement {
  return (
    <MenuTrigger>
      {trigger}
      <Popover className="popover" placement="bottom end" offset={4}>
        <Menu className="option-list">
          {actions.map(
            (action) =>
              action && (
                <MenuItem
                  key={action.label}
                  className="option"
                  textValue={action.label}
                  onAction={action.run}
                >
                  {action.icon && <action.icon />}
                  {action.label}
                </MenuItem>
              ),
          )}
        </Menu>
      </Popover>
    </MenuTrigger>
  );
}

interface PopoverDialogProps {
  trigger: ReactElement;
  label: string;
  placement?: "bottom start" | "bottom end";
  children(close: () => void): ReactNode;
}

/** A dialog that opens below its button. */
export function PopoverDialog(props: PopoverDialogProps): ReactElement {
  const { trigger, label, placement = "bottom end", children } = props;
  return (
    <DialogTrigger>
      {trigger}
      <Popover className="popover" placement={placement} offset={4}>
        <Dialog className="popover-dialog" aria-label={label}>
          {({ close }) => children(close)}
        </Dialog>
      </Popover>
    </DialogTrigger>
  );
}

interface ModalDialogProps {
  title: string;
  onClose(): void;
  isWide?: boolean;
  /** Fills the window. The content is a column that has the remaining height. */
  isFullScreen?: boolean;
  /** Ignores a click outside, and protects changed fields from Escape, the close button and navigation. */
  isForm?: boolean;
  children: ReactNode;
}

/** A modal dialog that is open while it is rendered. */
export function ModalDialog(props: ModalDialogProps): ReactElement {
  const { title, onClose, isWide, isFullScreen, isForm = false, children } = props;
  const [bodyProps, isChanged] = useFormChanges();
  const edits = useUnsavedEdits({ hasEdits: () => isForm && isChanged(), close: onClose });

  return (
    <ModalOverlay
      className={`modal-overlay ${isFullScreen ? "full-screen" : ""}`}
      isOpen
      isDismissable={!isForm}
      onOpenChange={edits.confirmClose}
    >
      <Modal className={`modal ${isWide ? "wide" : ""}`}>
        <Dialog>
          <div className="modal-header row">
            <Heading slot="title" className="fill">
              {title}
            </Heading>
            <Button slot="close" className="button quiet icon-only" aria-label="Close">
              <X />
            </Button>
          </div>
          <div className="modal-body" {...(isForm && bodyProps)}>
            {children}
          </div>
        </Dialog>
      </Modal>
    </ModalOverlay>
  );
}
