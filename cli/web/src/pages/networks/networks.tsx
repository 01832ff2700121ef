import { AdminButton } from "../../actions/host";
import { ActionMenu } from "../../actions/menu";
import { useApi } from "../../api/queries";
import type { Network } from "../../api/types";
import { Title } from "../../components/layout";
import { Await } from "../../components/loading";
import { Badge } from "../../components/status";
import { type Column, Table } from "../../components/table";
import { commas } from "../../format";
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
  { title: "Name", value: (row) => row.name },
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
  const mayWrite = useClusterRight("write");
  const controls = (network: Network) =>
    mayWrite && (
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
  return (
    <>
      <Title text="Networks">
        <AdminButton action={createNetwork} />
        <AdminButton action={createPrivateNetwork} isMain />
      </Title>
      <Await loaded={useApi("list_networks", {})}>
        {({ items }) => (
          <>
            {" "}
            <Table
              name="Networks"
              rows={items}
              rowId={(row) => row.name}
              columns={mayRead ? [...COLUMNS, CONNECTIONS] : COLUMNS}
              controls={controls}
            />
            <Forwards networks={mayRead ? items : items.filter((network) => network.project)} />
          </>
        )}
      </Await>
      {mayRead && <Firewall />}
    </>
  );
}
