import { ActionButton, AdminButton } from "../../actions/host";
import { ActionMenu } from "../../actions/menu";
import { useApi } from "../../api/queries";
import type { Node } from "../../api/types";
import { Facts, Title } from "../../components/layout";
import { Await } from "../../components/loading";
import { Usage } from "../../components/usage";
import { commas, count, link } from "../../format";
import { useClusterRight } from "../../session";
import {
  beginMaintenance,
  drain,
  endMaintenance,
  evacuate,
  makeMaster,
  markOffline,
  recover,
  removeNode,
  returnToService,
  rollingReboot,
} from "./actions";
import { FailureForecast } from "./forecast";
import { LOAD_COLUMNS, NodeState, NodeTable } from "./table";

export function Nodes() {
  const menu = (node: Node) => {
    const { main, other } = actionsOf(node);
    return <ActionMenu rowName={node.name} actions={[...main, ...other]} />;
  };
  return (
    <>
      <Title text="Nodes">
        <AdminButton action={rollingReboot([])} />
      </Title>
      <NodeTable controls={useClusterRight("write") ? menu : undefined} />
    </>
  );
}

export function NodePage({ name }: { name: string }) {
  const loaded = useApi("get_node", { path: { node_name: name } });
  const mayWrite = useClusterRight("write");
  return (
    <>
      <Title
        text={name}
        badge={<span role="status">{loaded.data && <NodeState node={loaded.data} />}</span>}
      >
        {loaded.data && mayWrite && <Controls node={loaded.data} />}
      </Title>
      <Await loaded={loaded}>
        {(node) => (
          <>
            <Facts
              facts={{
                ...Object.fromEntries(LOAD_COLUMNS.map(({ title, cell }) => [title, cell?.(node)])),
                "Secondary for": count(node.secondary_instances, "instance"),
                Role: node.role === "candidate" ? "master candidate" : node.role,
                Group: <a href={link("groups", node.group)}>{node.group}</a>,
                Address: node.address,
                Tags: commas(node.tags),
              }}
            />
            {node.is_connected && node.role !== "offline" && (
              <>
                <FailureForecast node={name} />
                <Usage kind="node" name={name} />
              </>
            )}
          </>
        )}
      </Await>
    </>
  );
}

function Controls({ node }: { node: Node }) {
  const { main, other } = actionsOf(node);
  return (
    <>
      {main.map(
        (action) =>
          action && (
            <ActionButton key={action.id} action={action} isMain={action.id === "recover_node"} />
          ),
      )}
      <ActionMenu actions={other} />
    </>
  );
}

function actionsOf(node: Node) {
  const { name, role } = node;
  const isInService = role !== "drained" && role !== "offline";
  const isAlive = node.is_connected && role !== "offline";
  const hasInstances = node.primary_instances > 0;
  const isAwaited = isAlive && node.displaced_instances.length > 0;
  return {
    main: [
      !isAlive && (role !== "offline" || hasInstances) && recover(name),
      isAlive && (isInService || hasInstances) && beginMaintenance(node),
      isAwaited ? endMaintenance(node) : !isInService && returnToService(node),
    ],
    other: [
      isAlive && rollingReboot([name]),
      isAlive && role === "candidate" && makeMaster(name),
      isAlive && role !== "master" && evacuate(name),
      isInService && role !== "master" && drain(name),
      role !== "offline" && role !== "master" && markOffline(name),
      role !== "master" && removeNode(name),
    ],
  };
}
