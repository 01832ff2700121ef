import {
  Archive,
  Bell,
  Boxes,
  Disc3,
  FolderKanban,
  HardDrive,
  History,
  LayoutDashboard,
  ListChecks,
  type LucideIcon,
  Monitor,
  Network,
  Scale,
  Server,
  Trash2,
  UserRound,
  Users,
  Workflow,
} from "lucide-react";
import type { Right } from "../api/types";
import { allows, useSession } from "../session";

export type Section = {
  /** The first part of its URL. */
  id: string;
  title: string;
  Icon: LucideIcon;
  /** The heading above it in the menu. */
  heading?: string;
  /** The right for the cluster that it needs. */
  right?: Right;
};

const SECTIONS: Section[] = [
  { id: "overview", title: "Overview", Icon: LayoutDashboard, right: "read" },
  { id: "instances", title: "Instances", Icon: Monitor, heading: "Guests" },
  { id: "images", title: "Images", Icon: Disc3, heading: "Guests" },
  { id: "networks", title: "Networks", Icon: Network, heading: "Guests" },
  { id: "backups", title: "Backups", Icon: Archive, heading: "Guests", right: "read" },
  { id: "bin", title: "Bin", Icon: Trash2, heading: "Guests" },
  { id: "nodes", title: "Nodes", Icon: Server, heading: "Cluster", right: "read" },
  { id: "groups", title: "Node groups", Icon: Boxes, heading: "Cluster", right: "read" },
  { id: "storage", title: "Storage", Icon: HardDrive, heading: "Cluster", right: "read" },
  { id: "balance", title: "Balance", Icon: Scale, heading: "Cluster", right: "read" },
  { id: "jobs", title: "Jobs", Icon: ListChecks, heading: "Activity" },
  { id: "workflows", title: "Workflows", Icon: Workflow, heading: "Activity", right: "read" },
  { id: "history", title: "History", Icon: History, heading: "Activity", right: "read" },
  { id: "notifications", title: "Notifications", Icon: Bell, heading: "Activity", right: "read" },
  { id: "projects", title: "Projects", Icon: FolderKanban, heading: "Access" },
  { id: "users", title: "Users", Icon: Users, heading: "Access", right: "write" },
  { id: "account", title: "Account", Icon: UserRound, heading: "Access" },
];

/** The sections that the user may open. */
export function useSections(): Section[] {
  const { cluster } = useSession();
  return SECTIONS.filter(({ right }) => !right || allows(cluster, right));
}
