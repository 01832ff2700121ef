import { AdminButton } from "../../actions/host";
import { ActionMenu } from "../../actions/menu";
import { useApi } from "../../api/queries";
import type { Network } from "../../api/types";
import { Facts, Title } from "../../components/layout";
import { Await } from "../../components/loading";
import { Badge } from "../../components/status";
import { type Column, Table } from "../../components/table";
import { commas, link } from "../../format";
import { useClusterRight } from "../../session";
import {
  changeNetwork,
  connect,
  createNetwork,
  createPrivateNetwork,
  disconnect,
  removeNetwork,
} from "./actions";
import { Firewall } from "./firewall";
import { Forwards } from "./forwards";

const COLUMNS: Column<Network>[] = [
  {
    title: "Name",
    value: (row) => row.name,
    cell: ({ name }) => <a href={link("networks", name)}>{name}</a>,
  },
  {
    title: "Private",
    cell: (row) => commas([row.domain, row.project && `project ${row.project}`]),
  },
  { title: "Subnets", phone: "untitled", cell: (row) => commas([row.subnet, row.subnet6]) },
  { title: "Gateways", cell: (row) => commas([row.gateway, row.gateway6]) },
  { title: "Free addresses", value: (row) => (row.subnet ? row.free_addresses : null) },
  { title: "Firewall", cell: (row) => commas(row.rule_sets) },
];

const CONNECTIONS: Column<Network> = {
  title: "Node groups",
  cell: ({ connections, is_private }) =>
    is_private
      ? "all"
      : commas(
          connections.map(
            ({ group, link, vlan }) => `${group} on ${link}${vlan && ` (VLAN ${vlan})`}`,
          ),
        ) || <Badge tone="warn">not connected</Badge>,
};

export function Networks() {
  const mayRead = useClusterRight("read");

  return (
    <>
      <Title text="Networks">
        <AdminButton action={createNetwork} />
        <AdminButton action={createPrivateNetwork} isMain />
      </Title>
      <Await loaded={useApi("list_networks", {})}>
        {({ items }) => (
          <>
            <Table
              name="Networks"
              rows={items}
              rowId={(row) => row.name}
              columns={mayRead ? [...COLUMNS, CONNECTIONS] : COLUMNS}
              controls={(network) => <Controls network={network} />}
            />
            <Forwards networks={mayRead ? items : items.filter((network) => network.project)} />
          </>
        )}
      </Await>
      {mayRead && <Firewall />}
    </>
  );
}

export function NetworkPage({ name }: { name: string }) {
  const loaded = useApi("get_network", { path: { network_name: name } });
  const mayRead = useClusterRight("read");
  return (
    <>
      <Title text={name} badge={loaded.data?.is_private && <Badge tone="busy">private</Badge>}>
        {loaded.data && <Controls network={loaded.data} />}
      </Title>
      <Await loaded={loaded}>
        {(network) => (
          <>
            <Facts
              facts={{
                Subnets: commas([network.subnet, network.subnet6]),
                Gateways: commas([network.gateway, network.gateway6]),
                "Free addresses": network.subnet && network.free_addresses,
                "Names of its guests": network.domain && `NAME.${network.domain}`,
                "Name servers": commas(network.name_servers),
                MTU: network.mtu,
                Project: network.project,
                Firewall: commas(network.rule_sets) || "no rule sets",
                "Node groups": mayRead && CONNECTIONS.cell?.(network),
              }}
            />
            {(mayRead || network.project) && <Forwards networks={[network]} />}
          </>
        )}
      </Await>
    </>
  );
}

const Controls = ({ network }: { network: Network }) =>
  useClusterRight("write") && (
    <>
      <AdminButton action={changeNetwork(network)} />
      {!network.is_private && <AdminButton action={connect(network.name)} />}
      <ActionMenu
        actions={[
          ...network.connections.map(
            ({ group }) => !network.is_private && disconnect(network.name, group),
          ),
          removeNetwork(network.name),
        ]}
      />
    </>
  );
