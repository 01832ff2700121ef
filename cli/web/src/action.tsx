// The dialog for all changes: a form, then the plan, then the progress of the job.
import type { ComponentChildren as Children } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { type Plan, post } from "./api";
import { link } from "./format";
import { useJob } from "./live";
import { Await, Problem } from "./components";
import { Progress } from "./progress";

export type Action = {
  /** The label of the buttons, such as "Stop". */
  verb: string;
  title: string;
  path: string;
  body?: (form: Record<string, string>) => object;
  /** Without a form, the dialog starts with the plan. */
  form?: Children;
  /** Describes a disruptive effect on the guests. */
  warning?: string;
};

/** The dialog stays open when its button disappears, as "Start" does once the instance runs. */
export function useAction() {
  const [action, setAction] = useState<Action>();
  const button = (choice: Action, isMain = false) => (
    <button key={choice.verb} class={isMain ? "main" : ""} onClick={() => setAction(choice)}>
      {choice.verb}
    </button>
  );
  return {
    button,
    dialog: action && <Dialog action={action} close={() => setAction(undefined)} />,
  };
}

const text = (value: unknown) => (typeof value === "string" ? value : JSON.stringify(value));

function Change({ object, field, before, after }: Plan["ops"][0]["changes"][0]) {
  if (!field)
    return (
      <li>
        {object} is {after == null ? "removed" : "added"}
      </li>
    );
  return (
    <li>
      {object}: {field} changes from <code>{text(before)}</code> to <code>{text(after)}</code>
    </li>
  );
}

const PlanView = ({ plan }: { plan: Plan }) => (
  <>
    <p role="status">This is the plan. Nothing has been changed yet.</p>
    {plan.ops.map((op) => (
      <section>
        <h3>{op.summary}</h3>
        <ol class="steps">
          {op.steps.map((step) => (
            <li>
              {step.name}{" "}
              {step.node && !step.name.includes(" node ") && (
                <span class="quiet">on {step.node}</span>
              )}
            </li>
          ))}
        </ol>
        {op.changes.length > 0 && <p class="quiet">Changes of the configuration:</p>}
        <ul class="steps">
          {op.changes.filter((change) => change.field !== "run_epoch").map(Change)}
        </ul>
      </section>
    ))}
  </>
);

const Running = ({ id }: { id: number }) => (
  <Await loaded={useJob(id)}>{(job) => <Progress job={job} />}</Await>
);

function Dialog({ action, close }: { action: Action; close: () => void }) {
  const [dialog, form] = [useRef<HTMLDialogElement>(null), useRef<HTMLFormElement>(null)];
  const [planned, setPlanned] = useState<{ plan: Plan; body: object; key: string }>();
  const [job, setJob] = useState<number>();
  const [error, setError] = useState<string>();
  const [isBusy, setBusy] = useState(false);
  const step = async () => {
    if (planned) {
      const { body, key } = planned;
      return setJob((await post<{ job: number }>(action.path, body, key)).job);
    }
    const body = action.body?.(Object.fromEntries(new FormData(form.current!)) as {}) ?? {};
    setPlanned({ plan: await post(`${action.path}?plan=1`, body), body, key: crypto.randomUUID() });
  };
  const advance = (event?: Event) => {
    event?.preventDefault();
    if (isBusy || job) return;
    setBusy(true);
    setError(undefined);
    step()
      .catch((error) => setError(error.message))
      .finally(() => setBusy(false));
  };
  useEffect(() => {
    dialog.current!.showModal();
    if (!action.form) advance();
  }, []);
  // A second click or Enter must not confirm a plan that nobody has read.
  useEffect(() => {
    if (planned) dialog.current!.querySelector("h2")!.focus();
  }, [planned, job]);
  return (
    <dialog ref={dialog} onClose={close} aria-labelledby="action">
      <form ref={form} onSubmit={advance}>
        <h2 id="action" tabIndex={-1}>
          {action.title}
        </h2>
        <div class="fields" hidden={!!planned}>
          {action.form}
        </div>
        {job ? <Running id={job} /> : planned && <PlanView plan={planned.plan} />}
        {planned && !job && action.warning && (
          <p class="notice" id="warning">
            {action.warning}
          </p>
        )}
        <Problem text={error} />
        <div class="row end">
          {job && <a href={link("jobs", job)}>Go to the job</a>}
          {planned && !job && action.form && (
            <button type="button" onClick={() => setPlanned(undefined)}>
              Back
            </button>
          )}
          <button type="button" onClick={() => dialog.current!.close()}>
            {job ? "Close" : "Cancel"}
          </button>
          {!job && (
            <button class="main" aria-disabled={isBusy} aria-describedby="action warning">
              {planned ? action.verb : "Show the plan"}
            </button>
          )}
        </div>
      </form>
    </dialog>
  );
}
