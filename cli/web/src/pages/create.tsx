// The form for a new instance. What it leaves out comes from the cluster's defaults.
import { useState } from "preact/hooks";
import type { Action } from "../action";
import type { Cluster, Page } from "../api";
import { useLive } from "../live";
import { Problem } from "../parts";
import { NodeOptions } from "./nodes";

const options = (all?: string[]) => all?.map((it) => <option>{it}</option>);

function Form() {
  const cluster = useLive<Cluster>("cluster", null);
  const systems = useLive<{ items: string[] }>("os", null);
  const networks = useLive<Page<{ name: string }>>("networks?fields=name&limit=1000", null);
  const [chosen, choose] = useState<string>();
  const template = chosen ?? cluster.value?.disk_templates[0];
  return (
    <>
      <label class="wide">
        Name <input name="name" required autocomplete="off" autocapitalize="none" />
      </label>
      <label>
        Operating system
        <select name="os">
          {options(systems.value?.items)}
          {systems.value && <option value="">none, and do not start it</option>}
        </select>
      </label>
      <label>
        Hypervisor <select name="hypervisor">{options(cluster.value?.hypervisors)}</select>
      </label>
      <label>
        CPUs <input name="cpus" type="number" min={1} defaultValue="1" required />
      </label>
      <label>
        Memory in MiB <input name="memory" type="number" min={1} defaultValue="1024" required />
      </label>
      <label>
        Disk template
        <select name="template" onChange={(event) => choose(event.currentTarget.value)}>
          {options(cluster.value?.disk_templates)}
        </select>
      </label>
      {template !== "diskless" && (
        <label>
          Disk in GiB{" "}
          <input name="disk" type="number" min={0.001} step="any" defaultValue="10" required />
        </label>
      )}
      <label>
        Node{" "}
        <select name="pnode">
          <NodeOptions />
        </select>
      </label>
      {template === "drbd" && (
        <label>
          Secondary node{" "}
          <select name="snode">
            <NodeOptions />
          </select>
        </label>
      )}
      <label>
        Network
        <select name="network">
          <option value="default">the cluster's default</option>
          {networks.value?.items.map(({ name }) => (
            <option value={`=${name}`}>{name}</option>
          ))}
          <option value="none">none</option>
        </select>
      </label>
      <label class="wide">
        Tags, separated by blanks <input name="tags" autocapitalize="none" />
      </label>
      <label class="check">
        <input name="start" type="checkbox" defaultChecked /> Start it
      </label>
      <Problem text={cluster.error ?? systems.error ?? networks.error} />
    </>
  );
}

function nics(network: string) {
  if (network === "none") return [];
  return [network === "default" ? {} : { network: network.slice(1), ip: "pool" }];
}

export const creation: Action = {
  verb: "Create",
  title: "Create an instance",
  path: "instances",
  form: <Form />,
  body: (it) => ({
    mode: "create",
    instance_name: it.name.trim(),
    os_type: it.os || undefined,
    no_install: !it.os,
    hypervisor: it.hypervisor,
    beparams: { vcpus: +it.cpus, minmem: +it.memory, maxmem: +it.memory },
    disk_template: it.template,
    disks: it.disk ? [{ size: Math.ceil(+it.disk * 1024) }] : [],
    nics: nics(it.network),
    pnode: it.pnode || undefined,
    snode: it.snode || undefined,
    tags: it.tags.split(/\s+/).filter(Boolean),
    start: !!it.start,
    name_check: false,
    ip_check: false,
  }),
};
