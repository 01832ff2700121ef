import type { Plan, PlannedOp } from "../api/types";
import { Changes } from "../components/changes";
import { capitalize, count } from "../format";

export const Plans = ({ plans, consequence }: { plans: Plan[]; consequence?: string }) => (
  <>
    <p role="status">This is the plan. Nothing has been changed yet.</p>
    {plans
      .flatMap((plan) => plan.ops)
      .map((op, index) =>
        plans.length > 1 ? (
          <details key={index}>
            <summary>{op.title}</summary>
            <Outline op={op} />
          </details>
        ) : (
          <section key={index}>
            <h3 className="unseen">{op.title}</h3>
            <Outline op={op} />
          </section>
        ),
      )}
    {consequence && <p className="hint">{consequence}</p>}
  </>
);

/** The effects come first. The steps matter to few, unless they are all that there is to say. */
function Outline({ op }: { op: PlannedOp }) {
  const steps = mergeParts(op.steps);
  return (
    <>
      <div className="effects">
        <Changes changes={op.changes} />
      </div>
      {op.submits.length > 0 && (
        <ol className="steps">
          {op.submits.map((title, index) => (
            <li key={index}>
              {title} <span className="quiet">in a further job</span>
            </li>
          ))}
        </ol>
      )}
      {op.notes.length > 0 && (
        <ul className="steps" aria-label="Notes">
          {op.notes.map((note, index) => (
            <li key={index}>{note.replace(/^INFO: /, "").replace(/^WARNING: /, "Warning: ")}</li>
          ))}
        </ul>
      )}
      {steps.length > 0 && (
        <details open={!op.changes.length}>
          <summary>{count(steps.length, "step")}</summary>
          <ol className="steps">
            {steps.map(({ name, node }, index) => (
              <li key={index}>
                {capitalize(name)}{" "}
                {node && !name.includes(node) && <span className="quiet">on {node}</span>}
              </li>
            ))}
          </ol>
        </details>
      )}
    </>
  );
}

/** Wiping a disk takes up to hundreds of steps, of which the first says enough. */
function mergeParts(steps: PlannedOp["steps"]) {
  const whole = steps.map((step) => ({ ...step, name: step.name.replace(/ from offset .*/, "") }));
  const keys = whole.map(({ name, node }) => `${node} ${name}`);
  return whole.filter((_, index) => keys[index] !== keys[index - 1]);
}
