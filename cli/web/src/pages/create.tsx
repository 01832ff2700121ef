// The form for a new instance. All other settings come from the cluster's defaults.
import { useState } from "preact/hooks";
import type { Action } from "../action";
import type { Cluster, Page } from "../api";
import { useLive } from "../live";
import { Problem } from "../components";
import { NodeOptions } from "./nodes";

const options = (names?: string[]) => names?.map((name) => <option>{name}</option>);

function Form() {
  const cluster = useLive<Cluster>("cluster", null);
  const systems = useLive<{ items: string[] }>("os", null);
  const networks = useLive<Page<{ name: string }>>("networks?fields=name&limit=1000", null);
  const [selected, select] = useState<string>();
  const template = selected ?? cluster.value?.disk_templates[0];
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
        <select name="template" onChange={(event) => select(event.currentTarget.value)}>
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
  body: (values) => ({
    mode: "create",
    instance_name: values.name.trim(),
    os_type: values.os || undefined,
    no_install: !values.os,
    hypervisor: values.hypervisor,
    beparams: { vcpus: +values.cpus, minmem: +values.memory, maxmem: +values.memory },
    disk_template: values.template,
    disks: values.disk ? [{ size: Math.ceil(+values.disk * 1024) }] : [],
    nics: nics(values.network),
    pnode: values.pnode || undefined,
    snode: values.snode || undefined,
    tags: values.tags.split(/\s+/).filter(Boolean),
    start: !!values.start,
    name_check: false,
    ip_check: false,
  }),
};
