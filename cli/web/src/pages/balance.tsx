import { useState } from "preact/hooks";
import { useAction } from "../action";
import type { Cluster } from "../api";
import { count, link, mib } from "../format";
import { useLive } from "../live";
import { Await, Command, Facts, Table, Title, useMay } from "../parts";
import { Nodes } from "./nodes";

type Move = { instance: string; from: string[]; to: string[]; score: number; ops: object[] };
type Proposal = Record<"initial_score" | "score" | "copied_mib" | "migrated_mib", number> & {
  moves: Move[];
};

/** They run in one job, one after another. `hbal` runs many at the same time. */
const MOVES_AT_ONCE = 10;

const COLUMNS = {
  Instance: (it: Move) => <a href={link("instances", it.instance)}>{it.instance}</a>,
  From: (it: Move) => it.from.join(", "),
  To: (it: Move) => it.to.join(", "),
  "Score after it": (it: Move) => it.score.toFixed(3),
};

function Moves({ group }: { group: string }) {
  const proposal = useLive<Proposal>(`groups/${encodeURIComponent(group)}/balance`, null);
  const mayWrite = useMay("cluster", "write");
  const { button, dialog } = useAction();
  const carryOut = (all: Move[]) => {
    const moves = all.slice(0, MOVES_AT_ONCE);
    const verb = `Carry out ${moves.length < all.length ? "the first " : ""}${count(moves.length, "move")}`;
    const body = () => ({ ops: moves.flatMap((it) => it.ops) });
    return button({ verb, title: `Balance the group ${group}`, path: "jobs", body }, true);
  };
  return (
    <Await it={proposal}>
      {({ initial_score, score, copied_mib, migrated_mib, moves }) => (
        <>
          <Facts
            of={{
              "Score now": initial_score.toFixed(3),
              "Score after the moves": score.toFixed(3),
              "Memory to migrate": mib(migrated_mib),
              "Disks to copy": mib(copied_mib),
            }}
          />
          <div class="title">
            <h2>Proposed moves</h2>
            {mayWrite && moves.length > 0 && carryOut(moves)}
          </div>
          {dialog}
          {moves.length ? (
            <>
              <Table name="Moves" rows={moves} id={(it) => moves.indexOf(it)} columns={COLUMNS} />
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
  const [chosen, choose] = useState<string>();
  const [round, setRound] = useState(0);
  const group = chosen ?? cluster.value?.groups[0];
  return (
    <>
      <Title text="Balance">
        <label class="check">
          Node group
          <select onChange={(event) => choose(event.currentTarget.value)}>
            {cluster.value?.groups.map((it) => (
              <option>{it}</option>
            ))}
          </select>
        </label>
        <button onClick={() => setRound(round + 1)}>Compute again</button>
      </Title>
      <p class="quiet">The score measures how unevenly the nodes are used. Lower is better.</p>
      <Await it={cluster}>{() => <Moves key={`${round} ${group}`} group={group!} />}</Await>
      <h2>Nodes</h2>
      <Nodes group={group} />
    </>
  );
}
