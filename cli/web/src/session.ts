// Rights only hide controls here; the gateway enforces them.
import { createContext, useContext } from "react";
import type { Right, Session } from "./api/types";

const RIGHTS: Right[] = ["list", "read", "operate", "manage", "write"];

export const allows = (granted: Right | null | undefined, required: Right) =>
  !!granted && RIGHTS.indexOf(granted) >= RIGHTS.indexOf(required);

export const SessionContext = createContext<Session>(null!);
export const useSession = () => useContext(SessionContext);
export const useClusterRight = (required: Right) => allows(useSession().cluster, required);
