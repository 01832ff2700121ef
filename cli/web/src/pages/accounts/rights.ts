import type { Right } from "../../api/types";

export const RIGHTS: Record<Right, string> = {
  list: "List: only the lists of API version 2",
  read: "Read: sees, but changes nothing",
  operate: "Operate: power and consoles",
  manage: "Manage: the instances of projects",
  write: "Write: root on all nodes",
};

export const rightOptions = (rights: Right[]) =>
  rights.map((right) => [right, RIGHTS[right]] as const);
