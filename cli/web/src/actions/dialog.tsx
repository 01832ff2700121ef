import * as Dialog from "@radix-ui/react-dialog";
import { type SyntheticEvent, useEffect, useRef, useState } from "react";
import { type FieldValues, FormProvider, useForm } from "react-hook-form";
import { messageOf } from "../api/client";
import { Await, Problem } from "../components/loading";
import { Progress } from "../components/progress";
import { link } from "../format";
import { fieldOf, reveal } from "../forms/errors";
import { FIELDS } from "../forms/fields";
import { useFlow } from "./flow";
import type { Opened } from "./host";
import { Plans } from "./plan";
import { submitRoutine, withoutNulls } from "./requests";

export function ActionDialog({ action, opener, onClose }: Opened & { onClose: () => void }) {
  const flow = useFlow(action);
  const form = useForm({ defaultValues: action.values });
  const element = useRef<HTMLFormElement>(null);
  const heading = useRef<HTMLHeadingElement>(null);
  const [problem, setProblem] = useState<string>();
  const [typed, setTyped] = useState("");

  const { stage, success, jobIds } = flow;
  const isSent = stage.name === "sent";
  const isDeciding = !isSent && !flow.needsPlan;
  const isUnconfirmed = isDeciding && !!action.confirmation && typed.trim() !== action.confirmation;
  const isBlocked = form.formState.isSubmitting || isUnconfirmed || isSent;
  // A click that is meant for "Show the plan" could otherwise confirm the plan as it arrives.
  const isPlanningUnasked = !action.Form && flow.needsPlan && !problem;

  function showError(error: unknown) {
    const field = fieldOf(element.current, error);
    if (!field) return setProblem(messageOf(error));
    flow.back();
    // The message is shown at its field, so it need not name it.
    form.setError(field.name, { message: messageOf(error).replace(/^[a-z_]+: /, "") });
    reveal(field);
  }

  function submit(event?: SyntheticEvent) {
    event?.preventDefault();
    if (isBlocked) return;
    setProblem(undefined);
    form.clearErrors();
    const advance = (values: FieldValues) =>
      action.isRoutine ? submitRoutine(action, values).then(onClose) : flow.advance(values);
    void form.handleSubmit((values) => advance(withoutNulls(values)).catch(showError))();
  }

  function close() {
    onClose();
    if (success && action.destination)
      location.hash = action.destination(success.values, success.answer);
  }

  function restoreFocus(event: Event) {
    event.preventDefault();
    (opener?.isConnected ? opener : document.querySelector("h1"))?.focus();
  }

  useEffect(() => {
    if (!action.Form && flow.needsPlan) submit();
  }, []);

  useEffect(() => {
    // A second Enter must not confirm a plan that nobody has read.
    if (stage.name !== "form") heading.current?.focus();
    if (success && !jobIds.length && !action.outcome) close();
  }, [stage.name]);

  return (
    <Dialog.Root open onOpenChange={close}>
      <Dialog.Portal>
        <Dialog.Overlay className="overlay">
          <Dialog.Content
            className="dialog"
            aria-describedby={undefined}
            onInteractOutside={(event) => event.preventDefault()}
            onCloseAutoFocus={restoreFocus}
          >
            <Dialog.Title ref={heading} tabIndex={-1}>
              <span id="action">{action.title}</span>
            </Dialog.Title>
            <form
              ref={element}
              onSubmit={submit}
              onInvalid={(event) => reveal(event.currentTarget.querySelector("[name]:invalid"))}
            >
              {action.Form && (
                <div className="fields" hidden={stage.name !== "form"}>
                  <FormProvider {...form}>
                    <action.Form Field={FIELDS} values={form.watch()} />
                  </FormProvider>
                </div>
              )}

              {isPlanningUnasked && <p className="quiet">Making the plan…</p>}
              {stage.name === "plan" && (
                <Plans
                  plans={stage.accepted.map(({ answer }) => answer)}
                  consequence={action.consequence}
                />
              )}
              {stage.name !== "form" && stage.refusals.length > 0 && (
                <Problem text={["These are left out:", ...stage.refusals].join("\n")} />
              )}
              {isDeciding && action.warning && (
                <p className="notice" id="warning">
                  {action.warning}
                </p>
              )}
              {isDeciding && action.confirmation && (
                <label className="field">
                  <span>
                    Type <b>{action.confirmation}</b> to confirm
                  </span>
                  <input
                    autoCapitalize="none"
                    autoComplete="off"
                    value={typed}
                    onChange={(event) => setTyped(event.target.value)}
                  />
                </label>
              )}

              {flow.uploadedShare !== undefined && <UploadProgress share={flow.uploadedShare} />}
              {jobIds.length > 0 && (
                <Await loaded={flow.jobs}>{(jobs) => <Progress jobs={jobs} />}</Await>
              )}
              {success && action.outcome?.(success.values, success.answer)}

              <div className="buttons">
                <Problem text={problem} />
                {jobIds.length === 1 && <a href={link("jobs", jobIds[0])}>Go to the job</a>}
                {action.Form && (stage.name === "plan" || flow.hasFailed) && (
                  <button type="button" onClick={flow.back}>
                    Back
                  </button>
                )}
                <Dialog.Close>{isSent ? "Close" : "Cancel"}</Dialog.Close>
                {!isSent && !isPlanningUnasked && (
                  <button
                    className={isDeciding && action.confirmation ? "main bad" : "main"}
                    aria-disabled={isBlocked}
                    aria-describedby="action warning"
                    onClick={(event) => event.detail > 1 && event.preventDefault()}
                  >
                    {flow.needsPlan ? "Show the plan" : action.verb}
                  </button>
                )}
              </div>
            </form>
          </Dialog.Content>
        </Dialog.Overlay>
      </Dialog.Portal>
    </Dialog.Root>
  );
}

const UploadProgress = ({ share }: { share: number }) => (
  <p>
    {Math.floor(share * 100)}% uploaded. Closing this dialog cancels the upload.
    <progress aria-label="Upload" value={share} />
  </p>
);
