// Small modules that many screens import. As part of the initial code, they do not cost a request each.

import "../api/alerts";
import "../api/profiles";
import "../api/sql";
import "../api/useAlerts";
import "../charts/comparison";
import "../charts/changeMarkers";
import "../components/ChangeDialog";
import "../components/changes";
import "../components/columns";
import "../components/EntityLink";
import "../components/EntityMetricValue";
import "../components/FactList";
import "../components/LazyTimeChart";
import "../components/Panel";
import "../components/PropertyList";
import "../components/Section";
import "../lib/traceId";
import "../lib/useDebounced";
import "../lib/useElementSize";
import "../query/filters";
import "../query/units";
import "../screens/alerts/AlertBadge";
import "../screens/entities/entities";
import "../screens/incidents/IncidentRows";
import "../screens/services/measures";
import "../screens/services/useTraffic";
