// Node groups, their nodes and their guests. A node's guests are only loaded when it is opened.
import { Boxes, ChevronRight, Server } from "lucide-react";
import { type ReactNode, useState } from "react";
import { useApi } from "../api/queries";
import { Await } from "../components/loading";
import { Dot, INSTANCE_STATES, type State } from "../components/status";
import { link, queryString } from "../format";
import { nodeState } from "../pages/nodes/table";
import type { Route } from "../routes";

/** A longer branch would bury the next node. */
const GUESTS_MAX = 50;
/** In a larger cluster the groups begin closed. */
const OPEN_NODES_MAX = 20;

type Place = { route: Route };

export const Tree = ({ route }: Place) => (
  <Await loaded={useApi("list_nodes", {})}>
    {({ items }) => (
      <ul className="tree">
        {[...new Set(items.map((node) => node.group))].sort().map((group) => (
          <Branch
            key={group}
            name={group}
            startsOpen={items.length <= OPEN_NODES_MAX}
            entry={
              <Entry route={route} section="groups" name={group}>
                <Boxes />
              </Entry>
            }
          >
            {items
              .filter((node) => node.group === group)
              .map((node) => (
                <Branch
                  key={node.name}
                  name={node.name}
                  entry={
                    <Entry route={route} section="nodes" name={node.name} state={nodeState(node)}>
                      <Server />
                    </Entry>
                  }
                >
                  <Guests route={route} node={node.name} />
                </Branch>
              ))}
          </Branch>
        ))}
      </ul>
    )}
  </Await>
);

function Branch(props: {
  name: string;
  startsOpen?: boolean;
  entry: ReactNode;
  children: ReactNode;
}) {
  const [isOpen, setOpen] = useState(!!props.startsOpen);
  return (
    <li>
      <button
        className="icon"
        aria-label={`Contents of ${props.name}`}
        aria-expanded={isOpen}
        onClick={() => setOpen(!isOpen)}
      >
        <ChevronRight />
      </button>
      {props.entry}
      {isOpen && <ul>{props.children}</ul>}
    </li>
  );
}

function Entry(
  props: Place & {
    section: string;
    name: string;
    state?: State;
    children?: ReactNode;
  },
) {
  const { route, section, name, state } = props;
  const isCurrent = route.parts[0] === section && route.parts[1] === name;
  return (
    <a href={link(section, name)} aria-current={isCurrent && "page"}>
      {props.children}
      <span className="name">{name}</span>
      {state && <Dot state={state} />}
    </a>
  );
}

function Guests({ route, node }: Place & { node: string }) {
  const { data, error } = useApi("list_instances", { query: { node, limit: GUESTS_MAX } });
  if (!data?.total) {
    return <li className="quiet leaf">{data ? "No instances" : (error?.message ?? "Loading…")}</li>;
  }
  return (
    <>
      {data.items.map(({ name, status }) => (
        <li key={name} className="leaf">
          <Entry route={route} section="instances" name={name} state={INSTANCE_STATES[status]} />
        </li>
      ))}
      {data.next && (
        <li className="leaf">
          <a href={link("instances") + queryString({ node })}>All {data.total}…</a>
        </li>
      )}
    </>
  );
}
