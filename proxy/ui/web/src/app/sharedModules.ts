// Small modules that many screens import. As part of the initial code, they do not cost a request each.

import "../api/useAlerts";
import "../charts/changeMarkers";
import "../components/ChangeDialog";
import "../components/changes";
import "../components/columns";
import "../components/EntityLink";
import "../components/FactList";
import "../components/Panel";
import "../components/Section";
import "../lib/useElementSize";
import "../query/filters";
import "../query/units";
import "../screens/alerts/AlertBadge";
import "../screens/incidents/IncidentRows";
import "../screens/services/measures";
import "../screens/services/useTraffic";
