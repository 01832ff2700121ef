import { useState } from "preact/hooks";
import { useAction } from "../action";
import type { Cluster } from "../api";
import { count, link, mib } from "../format";
import { useLive } from "../live";
import { Await, Command, Facts, Table, Title, usePermission } from "../components";
import { Nodes } from "./nodes";

type Move = { instance: string; from: string[]; to: string[]; score: number; ops: object[] };
type Proposal = Record<"initial_score" | "score" | "copied_mib" | "migrated_mib", number> & {
  moves: Move[];
};

/** The moves run sequentially in one job, whereas `hbal` runs many in parallel. */
const MOVES_AT_ONCE = 10;

const COLUMNS = {
  Instance: (move: Move) => <a href={link("instances", move.instance)}>{move.instance}</a>,
  From: (move: Move) => move.from.join(", "),
  To: (move: Move) => move.to.join(", "),
  "Score after it": (move: Move) => move.score.toFixed(3),
};

function Moves({ group }: { group: string }) {
  const proposal = useLive<Proposal>(`groups/${encodeURIComponent(group)}/balance`, null);
  const mayWrite = usePermission("cluster", "write");
  const { button, dialog } = useAction();
  const executeButton = (proposed: Move[]) => {
    const moves = proposed.slice(0, MOVES_AT_ONCE);
    const verb = `Carry out ${moves.length < proposed.length ? "the first " : ""}${count(moves.length, "move")}`;
    const body = () => ({ ops: moves.flatMap((move) => move.ops) });
    return button({ verb, title: `Balance the group ${group}`, path: "jobs", body }, true);
  };
  return (
    <Await loaded={proposal}>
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
          <div class="title">
            <h2>Proposed moves</h2>
            {mayWrite && moves.length > 0 && executeButton(moves)}
          </div>
          {dialog}
          {moves.length ? (
            <>
              <Table
                name="Moves"
                rows={moves}
                id={(move) => moves.indexOf(move)}
                columns={COLUMNS}
              />
              <p>
                At the command line: <Command text={`gantry placement hbal -L -G ${group} -X`} />
              </p>
            </>
          ) : (
            <p class="card" role="status">
              No move would improve the balance.
            </p>
          )}
        </>
      )}
    </Await>
  );
}

export function Balance() {
  const cluster = useLive<Cluster>("cluster", ["group"]);
  const [selected, select] = useState<string>();
  const [round, setRound] = useState(0);
  const group = selected ?? cluster.value?.groups[0];
  return (
    <>
      <Title text="Balance">
        <label class="check">
          Node group
          <select onChange={(event) => select(event.currentTarget.value)}>
            {cluster.value?.groups.map((name) => (
              <option>{name}</option>
            ))}
          </select>
        </label>
        <button onClick={() => setRound(round + 1)}>Compute again</button>
      </Title>
      <p class="quiet">The score measures how unevenly the nodes are used. Lower is better.</p>
      <Await loaded={cluster}>{() => <Moves key={`${round} ${group}`} group={group!} />}</Await>
      <h2>Nodes</h2>
      <Nodes group={group} />
    </>
  );
}
