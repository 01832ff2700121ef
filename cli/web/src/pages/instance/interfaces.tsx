import { type FormProps, action } from "../../actions/action";
import { ActionButton, AdminButton } from "../../actions/host";
import type { Instance, Interface, NewInterface } from "../../api/types";
import { Section } from "../../components/layout";
import { type Column, Table } from "../../components/table";
import { commas } from "../../format";
import { optional, useNames, useNetworks } from "../../forms/options";
import { allows } from "../../session";
import { applyTo } from "../instances/targets";

const ANTISPOOF = { ip: "IP and MAC", mac: "MAC only", off: "off" };

const COLUMNS: Column<Interface>[] = [
  { title: "Interface", cell: (nic) => commas([`Interface ${nic.index}`, nic.name]) },
  { title: "Network", cell: (nic) => nic.network },
  { title: "Addresses", phone: "untitled", cell: (nic) => commas([nic.ip, nic.ip6]) },
  { title: "MAC", cell: (nic) => nic.mac },
  {
    title: "Link",
    cell: (nic) =>
      nic.mode === "user"
        ? "user-mode networking"
        : commas([nic.link, nic.vlan && `VLAN ${nic.vlan}`]),
  },
  { title: "Anti-spoofing", cell: (nic) => ANTISPOOF[nic.antispoof] },
  { title: "Firewall", cell: (nic) => commas(nic.rule_sets) },
];

export function Interfaces({ instance }: { instance: Instance }) {
  const mayManage = allows(instance.right, "manage");
  return (
    <Section title="Interfaces" controls={mayManage && <ActionButton action={add(instance)} />}>
      <Table
        name="Interfaces"
        rows={instance.interfaces}
        columns={COLUMNS}
        controls={(nic) =>
          mayManage && (
            <>
              <AdminButton action={change(instance.name, nic)} />
              <ActionButton action={remove(instance.name, nic)} />
            </>
          )
        }
      />
    </Section>
  );
}

function AdminForm({ Field, values, current }: FormProps<NewInterface> & { current?: Interface }) {
  const networks = useNames("list_networks");
  const checks = Object.entries(ANTISPOOF);
  const address = { hint: "An address, pool or none.", cleared: current && "none" };
  return (
    <>
      <Field.Select
        name="network"
        label="Network"
        options={current?.network ? networks : optional("None: use a bridge", networks)}
      />
      <Field.Text name="mac" label="MAC address" placeholder="Automatic" />
      <Field.Text name="ip" label="IPv4 address" {...address} />
      <Field.Text name="ip6" label="IPv6 address" {...address} />
      {!values.network && (
        <>
          <Field.Text name="link" label="Bridge" placeholder="The cluster's default" />
          <Field.Text name="vlan" label="VLAN" cleared={current && ""} />
        </>
      )}
      <Field.Select
        name="antispoof"
        label="Anti-spoofing"
        options={current ? checks : optional("The default", checks)}
      />
      <Field.Checks
        name="rule_sets"
        label="Firewall rule sets"
        options={useNames("list_rule_sets")}
        showsOrder
      />
    </>
  );
}

function add({ name, right, project }: Instance) {
  const MemberForm = ({ Field }: FormProps<NewInterface>) => (
    <Field.Select name="network" label="Network" options={useNetworks(project)} wide />
  );
  return action("add_interface", {
    ...applyTo(name, "Add an interface", "Add an interface to"),
    Form: allows(right, "write") ? AdminForm : MemberForm,
    body: ({ link, vlan, ...rest }: NewInterface) =>
      rest.network ? rest : { ...rest, link, vlan },
  });
}

const change = (instance_name: string, nic: Interface) =>
  action("update_interface", {
    verb: "Change",
    title: `Change interface ${nic.index} of ${instance_name}`,
    path: { instance_name, interface: nic.uuid },
    values: nic,
    onlyChanges: true,
    Form: (props) => <AdminForm {...props} current={nic} />,
  });

const remove = (instance_name: string, nic: Interface) =>
  action("delete_interface", {
    verb: "Remove",
    title: `Remove interface ${nic.index} of ${instance_name}`,
    path: { instance_name, interface: nic.uuid },
    warning: "The guest loses this connection and its addresses.",
  });
