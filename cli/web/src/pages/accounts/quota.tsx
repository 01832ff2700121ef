import type { Project, Resources } from "../../api/types";
import { Meter } from "../../components/status";
import { commas, count, mib } from "../../format";

type Resource = {
  key: keyof Resources;
  title: string;
  isSize?: boolean;
  phrase: (amount: number) => string;
};

export const RESOURCES: Resource[] = [
  { key: "instances", title: "Instances", phrase: (n) => count(n, "instance") },
  { key: "vcpus", title: "CPUs", phrase: (n) => count(n, "CPU") },
  { key: "memory_mib", title: "Memory", isSize: true, phrase: (n) => `${mib(n)} of memory` },
  { key: "disk_mib", title: "Disk", isSize: true, phrase: (n) => `${mib(n)} of disk` },
  { key: "snapshots", title: "Snapshots", phrase: (n) => count(n, "snapshot") },
  { key: "pci_devices", title: "PCI devices", phrase: (n) => count(n, "PCI device") },
];

export function QuotaUse({ project, resource }: { project: Project; resource: Resource }) {
  const format = resource.isSize ? mib : String;
  const used = project.usage[resource.key];
  const limit = project.quota[resource.key];
  if (!limit)
    return (
      <>
        {format(used)} <small>{limit === 0 ? "(none allowed)" : "(no limit)"}</small>
      </>
    );
  return <Meter name={resource.title} used={used} total={limit} format={format} />;
}

export function RemainingQuota({ project: { quota, usage } }: { project: Project }) {
  const remaining = commas(
    RESOURCES.map(({ key, phrase }) => {
      const limit = quota[key];
      return limit != null && phrase(Math.max(limit - usage[key], 0));
    }),
  );
  return remaining && <p className="hint wide">Left in the project's quota: {remaining}.</p>;
}
