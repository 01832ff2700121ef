import { useState } from "react";
import type { Action } from "../actions/action";
import { ActionButton } from "../actions/host";
import { useApi } from "../api/queries";
import type { Finding, ObjectType, Remedy } from "../api/types";
import { Advice } from "../components/copy";
import { Badge } from "../components/status";
import { count, dateTime, link } from "../format";
import { useClusterRight } from "../session";
import { backUp, drill, prune } from "./backups/actions";
import { activateDisks, failOver, replaceDisks } from "./instances/placement";
import { start, stop } from "./instances/power";
import { recover } from "./nodes/actions";

/** A failed node causes one finding for each of its instances. */
const INITIAL_FINDINGS = 8;

const SECTIONS: Partial<Record<ObjectType, string>> = {
  node: "nodes",
  instance: "instances",
  repository: "backups",
};

const REMEDIES: Record<Exclude<Remedy, "propose_balance">, (object: string) => Action> = {
  start_instance: start,
  stop_instance: stop,
  fail_over_instance: failOver,
  activate_disks: activateDisks,
  replace_disks: replaceDisks,
  create_backup: backUp,
  drill_backup: drill,
  recover_node: recover,
  prune_repository: prune,
};

export function Findings({ findings }: { findings: Finding[] }) {
  const [limit, setLimit] = useState(INITIAL_FINDINGS);
  const nErrors = findings.filter((finding) => finding.severity === "error").length;
  const summary = `${count(nErrors, "error")}, ${count(findings.length - nErrors, "warning")}`;
  const tone = nErrors ? "bad" : findings.length ? "warn" : "good";
  return (
    <div className="card">
      <p role="status">
        <Badge tone={tone}>{findings.length ? summary : "No problems"}</Badge>
      </p>
      <ul className="findings">
        {findings.slice(0, limit).map((finding) => (
          <Item key={finding.code + finding.object + finding.text} finding={finding} />
        ))}
      </ul>
      {findings.length > limit && <button onClick={() => setLimit(limit + 100)}>Show more</button>}
    </div>
  );
}

function Item({ finding }: { finding: Finding }) {
  const { object, remedy } = finding;
  const section = SECTIONS[finding.type];
  const mayFix = useClusterRight(
    remedy === "start_instance" || remedy === "stop_instance" ? "operate" : "write",
  );
  return (
    <li className={finding.severity === "error" ? "bad" : "warn"}>
      <div>
        <p>
          {section ? <a href={link(section, object)}>{object}</a> : <b>{object || finding.type}</b>}
          : {finding.text}
        </p>
        {remedy && mayFix ? (
          <details>
            <summary>On the command line</summary>
            <Advice text={finding.fix} />
          </details>
        ) : (
          <p>
            Fix: <Advice text={finding.fix} />
          </p>
        )}
        <small>
          {finding.severity} {finding.code}
          {finding.since && `, since ${dateTime(finding.since)}`}
          {finding.cause && `, after ${finding.cause}`}
        </small>
      </div>
      {remedy === "propose_balance" ? (
        <BalanceLink node={object} />
      ) : (
        remedy && mayFix && <ActionButton action={REMEDIES[remedy](object)} isMain />
      )}
    </li>
  );
}

function BalanceLink({ node }: { node: string }) {
  const group = useApi("list_nodes", {}).data?.items.find(({ name }) => name === node)?.group;
  return (
    <a className="button" href={link("balance", group ?? "")}>
      Propose moves
    </a>
  );
}
