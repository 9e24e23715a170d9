// The menu with the theme, the user's name and sign-out.

import { Keyboard, LogOut, Settings, UserPlus } from "lucide-react";
import type { ReactElement } from "react";
import { credentialScheme } from "../api/credentials";
import { signOut } from "../api/signIn";
import { Button, IconButton } from "../components/Button";
import { SegmentedControl } from "../components/inputs";
import { Link } from "../components/Link";
import { PopoverDialog } from "../components/Overlay";
import { useStore } from "../lib/store";
import { openDialog } from "../palette/dialogs";
import { useIdentity, useIsClusterAdmin } from "../state/session";
import { themeOverride } from "../state/theme";
import { confirmDiscard } from "../state/unsavedEdits";
import { screenHref } from "../state/url";

const THEMES = [
  { value: "system", label: "System" },
  { value: "light", label: "Light" },
  { value: "dark", label: "Dark" },
];

export function UserMenu(): ReactElement {
  const { name, rights, version } = useIdentity();
  const isClusterAdmin = useIsClusterAdmin();
  const theme = useStore(themeOverride) || "system";
  return (
    <PopoverDialog label="Settings" trigger={<IconButton icon={Settings} label="Settings" />}>
      {(close) => (
        <div className="stack">
          {name && (
            <div>
              <strong>{name}</strong>
              <div className="secondary">Permissions: {rights.join(", ")}</div>
            </div>
          )}
          <SegmentedControl
            label="Theme"
            options={THEMES}
            value={theme}
            onChange={(value) => themeOverride.set(value === "system" ? "" : value)}
          />
          <Button
            icon={Keyboard}
            onPress={() => {
              close();
              openDialog.set("shortcuts");
            }}
          >
            Keyboard shortcuts
          </Button>
          {isClusterAdmin && (
            <Link className="button default" href={screenHref("status", { tab: "team" })} onClick={close}>
              <UserPlus />
              Manage the team
            </Link>
          )}
          {credentialScheme() && (
            <Button icon={LogOut} onPress={() => confirmDiscard(signOut)}>
              Sign out
            </Button>
          )}
          <p className="secondary">
            Tricord {version} · <a href="assets/third-party-notices.txt">Licenses</a>
          </p>
        </div>
      )}
    </PopoverDialog>
  );
}
