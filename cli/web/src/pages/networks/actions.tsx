import { action } from "../../actions/action";
import type { Network, NewConnection } from "../../api/types";
import { link } from "../../format";
import { optional, useNames } from "../../forms/options";

const RANGES = "Addresses, or ranges FIRST-LAST.";

export const createNetwork = action("create_network", {
  verb: "Create a network",
  title: "Create a network",
  Form: ({ Field }) => (
    <>
      <Field.Text name="name" label="Name" required wide />
      <Field.Text name="subnet" label="IPv4 subnet" hint="Such as 192.0.2.0/24." />
      <Field.Text name="gateway" label="IPv4 gateway" />
      <Field.Text name="subnet6" label="IPv6 subnet" />
      <Field.Text name="gateway6" label="IPv6 gateway" />
      <Field.List name="name_servers" label="Name servers" />
      <Field.List name="search_domains" label="Search domains" />
      <Field.List name="reserved" label="Reserved addresses" hint={RANGES} />
      <Field.Amount name="mtu" label="MTU" />
    </>
  ),
  outcome: () => <p>Connect it to a node group, so that instances can use it.</p>,
});

export const createPrivateNetwork = action("create_network", {
  verb: "Create a private network",
  title: "Create a private network",
  values: { is_private: true },
  Form: ({ Field }) => (
    <>
      <Field.Text
        name="name"
        label="Name"
        hint="It spans all nodes, with DHCP, DNS and NAT."
        required
        wide
      />
      <Field.Text name="subnet" label="IPv4 subnet" placeholder="Automatic" />
      <Field.Select
        name="project"
        label="Only for project"
        options={optional("None", useNames("list_projects"))}
      />
    </>
  ),
});

export const changeNetwork = (network: Network) =>
  action("update_network", {
    verb: "Change",
    title: `Change the network ${network.name}`,
    path: { network_name: network.name },
    values: network,
    onlyChanges: true,
    Form: ({ Field }) => (
      <>
        {network.is_private ? (
          <Field.Amount name="mtu" label="MTU" wide />
        ) : (
          <>
            <Field.Text name="gateway" label="IPv4 gateway" cleared="none" />
            <Field.Amount name="mtu" label="MTU" hint="0 leaves it to the guests." />
            <Field.Text name="subnet6" label="IPv6 subnet" cleared="none" />
            <Field.Text name="gateway6" label="IPv6 gateway" cleared="none" />
          </>
        )}
        <Field.List name="name_servers" label="Name servers" />
        <Field.List name="search_domains" label="Search domains" />
        <Field.List name="add_reserved" label="Reserve addresses" hint={RANGES} />
        <Field.List name="remove_reserved" label="Release reserved addresses" />
        <Field.Checks
          name="rule_sets"
          label="Firewall rule sets"
          options={useNames("list_rule_sets")}
          showsOrder
        />
      </>
    ),
  });

export const connect = (network_name: string) =>
  action("connect_network", {
    verb: "Connect",
    title: `Connect ${network_name} to a node group`,
    body: ({ mode, link, vlan }: NewConnection & { group: string }) => ({ mode, link, vlan }),
    path: ({ group }) => ({ network_name, group_name: group }),
    Form: ({ Field }) => (
      <>
        <Field.Select name="group" label="Node group" options={useNames("list_groups")} />
        <Field.Select
          name="mode"
          label="Mode"
          options={["bridged", "routed", ["openvswitch", "Open vSwitch"], ["sriov", "SR-IOV"]]}
        />
        <Field.Text name="link" label="Link" hint="The bridge, switch or routing table." required />
        <Field.Text name="vlan" label="VLAN" />
      </>
    ),
  });

export const disconnect = (network_name: string, group_name: string) =>
  action("disconnect_network", {
    verb: `Disconnect ${group_name}`,
    title: `Disconnect ${network_name} from ${group_name}`,
    path: { network_name, group_name },
  });

export const removeNetwork = (network_name: string) =>
  action("delete_network", {
    verb: "Remove",
    title: `Remove the network ${network_name}`,
    path: { network_name },
    destination: () => link("networks"),
  });
