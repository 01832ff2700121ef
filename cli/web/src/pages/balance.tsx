import { useState } from "react";
import { action } from "../actions/action";
import { AdminButton } from "../actions/host";
import { reloadAll, useApi } from "../api/queries";
import type { Move } from "../api/types";
import { Facts, Section, Title } from "../components/layout";
import { Await } from "../components/loading";
import { type Column, Table } from "../components/table";
import { commas, count, link, mib } from "../format";
import { NodeTable } from "./nodes/table";

const COLUMNS: Column<Move>[] = [
  {
    title: "Instance",
    cell: (move) => <a href={link("instances", move.instance)}>{move.instance}</a>,
  },
  { title: "From", cell: (move) => commas(move.from) },
  { title: "To", cell: (move) => commas(move.to) },
  { title: "Score after it", phone: "beside-name", cell: (move) => move.score.toFixed(3) },
];

export function Balance({ initialGroup }: { initialGroup?: string }) {
  const groups = useApi("list_groups", {});
  const [selected, select] = useState(initialGroup);
  const group = selected || groups.data?.items[0].name;
  return (
    <>
      <Title text="Balance">
        <label className="check">
          Node group
          <select value={group} onChange={({ target }) => select(target.value)}>
            {groups.data?.items.map(({ name }) => (
              <option key={name}>{name}</option>
            ))}
          </select>
        </label>
        <button onClick={reloadAll}>Compute again</button>
      </Title>
      <p className="quiet">The score measures how unevenly the nodes are used. Lower is better.</p>
      <Await loaded={groups}>{() => <Proposal group={group!} />}</Await>
      <Section title="Nodes">
        <NodeTable group={group} />
      </Section>
    </>
  );
}

const Proposal = ({ group }: { group: string }) => (
  <Await loaded={useApi("propose_balance", { path: { group_name: group } })}>
    {({ initial_score, score, copied_mib, migrated_mib, moves }) => (
      <>
        <Facts
          facts={{
            "Score now": initial_score.toFixed(3),
            "Score after the moves": score.toFixed(3),
            "Memory to migrate": mib(migrated_mib),
            "Disks to copy": mib(copied_mib),
          }}
        />
        <Section
          title="Proposed moves"
          controls={moves.length > 0 && <AdminButton action={carryOut(group, moves)} isMain />}
        >
          <Table
            name="Moves"
            rows={moves}
            columns={COLUMNS}
            empty="No move would improve the balance."
          />
        </Section>
      </>
    )}
  </Await>
);

const carryOut = (group: string, moves: Move[]) =>
  action("start_balancing", {
    verb: `Carry out ${count(moves.length, "move")}`,
    title: `Balance the group ${group}`,
    values: { moves },
    warning: "A workflow carries out the moves one after the other. You can pause or abort it.",
    destination: (_, workflow) => link("workflows", workflow.id),
  });
