// Lets a panel with several queries pass them all to "Add to dashboard", although its menu has only one request.

import { createContext } from "react";
import type { ApiRequest } from "../../../api/client";

export const OtherRequests = createContext<readonly ApiRequest[]>([]);
