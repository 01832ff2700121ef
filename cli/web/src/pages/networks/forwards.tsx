import { action } from "../../actions/action";
import { AdminButton } from "../../actions/host";
import type { Forward, Network, NewForward } from "../../api/types";
import { Section } from "../../components/layout";
import { type Column, Table } from "../../components/table";

type Row = Forward & { network: string };

const portOf = ({ port, protocol }: Forward) => `${port}/${protocol}`;

const COLUMNS: Column<Row>[] = [
  { title: "Port of the nodes", value: portOf },
  { title: "Network", value: (row) => row.network },
  { title: "Instance", value: (row) => row.instance },
  { title: "Port of the guest", value: (row) => row.guest_port },
  { title: "Open on", cell: (row) => (row.keeps_source ? "the guest's node" : "all nodes") },
];

/** Shows nothing unless one of the networks is private. */
export function Forwards({ networks }: { networks: Network[] }) {
  const names = networks.filter((network) => network.is_private).map(({ name }) => name);
  if (!names.length) return null;

  const rows = networks.flatMap(({ name, forwards }) =>
    forwards.map((forward) => ({ ...forward, network: name })),
  );
  return (
    <Section title="Forwarded ports" controls={<AdminButton action={add(names)} />}>
      <Table
        name="Forwarded ports"
        rows={rows}
        rowId={portOf}
        columns={COLUMNS}
        controls={(row) => <AdminButton action={remove(row)} />}
      />
    </Section>
  );
}

const add = (networks: string[]) =>
  action("add_forward", {
    verb: "Forward a port",
    title: "Forward a port to an instance",
    body: ({ network: _, ...forward }: NewForward & { network: string }) => forward,
    path: ({ network }) => ({ network_name: network }),
    Form: ({ Field }) => (
      <>
        <Field.Select name="network" label="Network" options={networks} />
        <Field.Text name="instance" label="Instance" required />
        <Field.Amount name="port" label="Port of the nodes" required />
        <Field.Amount name="guest_port" label="Port of the guest" placeholder="The same" />
        <Field.Select
          name="protocol"
          label="Protocol"
          options={Object.entries({ tcp: "TCP", udp: "UDP" })}
        />
        <Field.Check
          name="keeps_source"
          label="Show the guest the client's address"
          hint="Only the guest's own node then forwards the port."
        />
      </>
    ),
  });

const remove = (row: Row) =>
  action("delete_forward", {
    verb: "Remove",
    title: `Stop forwarding port ${portOf(row)} to ${row.instance}`,
    path: { network_name: row.network, protocol: row.protocol, port: `${row.port}` },
  });
