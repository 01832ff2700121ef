// The choices of forms that come from the cluster. Each is undefined while it loads.
import { useApi } from "../api/queries";
import { mib, osName } from "../format";
import { useClusterRight } from "../session";
import type { Option } from "./choices";

type NamedList =
  | "list_networks"
  | "list_images"
  | "list_projects"
  | "list_repositories"
  | "list_rule_sets"
  | "list_users"
  | "list_groups"
  | "list_nodes";

export function useNames(id: NamedList): string[] | undefined {
  const { data, error } = useApi(id, {});
  return data?.items.map((item) => item.name) ?? (error ? [] : undefined);
}

/** Puts the choice to leave the field out before the others. */
export const optional = (
  text: string,
  options: readonly Option[] | undefined,
): Option[] | undefined => options && [[null, text], ...options];

/** The nodes that can take an instance, with the emptiest first. */
export function useTargetNodes(except?: string): Option[] | undefined {
  return useApi("list_nodes", {})
    .data?.items.filter((node) => node.runs_instances && node.is_connected && node.name !== except)
    .filter((node) => node.role !== "drained" && node.role !== "offline")
    .sort((a, b) => (b.free_memory_mib ?? 0) - (a.free_memory_mib ?? 0))
    .map((node) => [node.name, `${node.name} (${mib(node.free_memory_mib ?? 0)} free)`]);
}

/** The gateway lists what any project of a member allows, but an instance is in only one. */
function useAllowed(kind: "images" | "networks", project: string | null | undefined) {
  const isAdmin = useClusterRight("write");
  const projects = useApi("list_projects", {}, { enabled: !isAdmin }).data?.items;
  if (isAdmin) return () => true;
  const allowed = projects?.find(({ name }) => name === project)?.[kind];
  return allowed && ((name: string) => allowed.includes(name));
}

export function useNetworks(project: string | null | undefined) {
  const isAllowed = useAllowed("networks", project);
  const networks = useNames("list_networks");
  return isAllowed && networks?.filter(isAllowed);
}

export function useIsos(project: string | null | undefined) {
  const isAllowed = useAllowed("images", project);
  const images = useApi("list_images", {}).data?.items;
  return (
    isAllowed &&
    images
      ?.filter(({ kind }) => kind === "iso")
      .map(({ name }) => name)
      .filter(isAllowed)
  );
}

/** Images come first, because they end in a guest that users can log in to. */
export function useSystems(project: string | null | undefined): Option[] | undefined {
  const isAllowed = useAllowed("images", project);
  const { data, error } = useApi("list_os", {});
  if (error) return [];
  return (
    isAllowed &&
    data?.items
      .filter((os) => isAllowed(osName(os)))
      .sort((a, b) => Number(isImage(b)) - Number(isImage(a)))
      .map((os) => [os, osName(os)])
  );
}

export const isImage = (os: string | null | undefined) => !!os?.startsWith("image:");
