import type { Plan, PlannedOp } from "../api/types";
import { Changes } from "../components/changes";
import { capitalize } from "../format";

export const Plans = ({ plans }: { plans: Plan[] }) => (
  <>
    <p role="status">This is the plan. Nothing has been changed yet.</p>
    {plans
      .flatMap((plan) => plan.ops)
      .map((op, index) =>
        plans.length > 1 ? (
          <details key={index}>
            <summary>{op.title}</summary>
            <Steps op={op} />
          </details>
        ) : (
          <section key={index}>
            <h3>{op.title}</h3>
            <Steps op={op} />
          </section>
        ),
      )}
  </>
);

const Steps = ({ op }: { op: PlannedOp }) => (
  <>
    <ol className="steps">
      {mergeParts(op.steps).map(({ name, node }, index) => (
        <li key={index}>
          {capitalize(name)}{" "}
          {node && !name.includes(node) && <span className="quiet">on {node}</span>}
        </li>
      ))}
      {op.submits.map((title, index) => (
        <li key={index}>
          {title} <span className="quiet">in a further job</span>
        </li>
      ))}
    </ol>
    {op.notes.length > 0 && (
      <ul aria-label="Notes">
        {op.notes.map((note, index) => (
          <li key={index}>{note.replace(/^INFO: /, "").replace(/^WARNING: /, "Warning: ")}</li>
        ))}
      </ul>
    )}
    <div className="effects">
      <Changes changes={op.changes} />
    </div>
  </>
);

/** Wiping a disk takes up to hundreds of steps, of which the first says enough. */
function mergeParts(steps: PlannedOp["steps"]) {
  const keys = steps.map(({ name, node }) => `${node} ${name.replace(/ from offset .*/, "")}`);
  return steps.filter((_, index) => keys[index] !== keys[index - 1]);
}
