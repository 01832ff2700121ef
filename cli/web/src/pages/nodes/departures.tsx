import { useApi } from "../../api/queries";
import type { Departure, NodeMaintenance } from "../../api/types";
import { Await } from "../../components/loading";
import { type Column, Table } from "../../components/table";
import { capitalize, words } from "../../format";

const describe = ({ action, node, copies_disks }: Departure) =>
  capitalize(words(action)) + (node ? `: ${node}` : "") + (copies_disks ? ", with its disks" : "");

const COLUMNS: Column<Departure>[] = [
  { title: "Instance", cell: (row) => row.instance },
  { title: "Plan", cell: describe },
  { title: "Remark", cell: (row) => row.remark },
];

type Props = { node_name: string; rules: Partial<NodeMaintenance> };

/** What a maintenance with these rules would do to each instance of the node. */
export function Departures({ node_name, rules }: Props) {
  const query = {
    stop_instances: rules.stop_instances ?? "never",
    suspend_instances: rules.suspend_instances ?? false,
    ignore_soft_errors: rules.ignore_soft_errors ?? false,
  };
  return (
    <div className="wide">
      <Await loaded={useApi("plan_maintenance", { path: { node_name }, query })}>
        {({ items }) => (
          <>
            <Table name="Plan" rows={items} columns={COLUMNS} empty="It has no instances." />
            {items.some((row) => row.is_obstacle) && (
              <p className="notice">Nothing moves as long as a running guest has to stay.</p>
            )}
          </>
        )}
      </Await>
    </div>
  );
}
