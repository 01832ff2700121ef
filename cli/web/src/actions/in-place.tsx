import { Pencil } from "lucide-react";
import { type ReactNode, type SyntheticEvent, useRef, useState } from "react";
import { flushSync } from "react-dom";
import { messageOf } from "../api/client";
import { Problem } from "../components/loading";
import type { Action } from "./action";
import { submitRoutine } from "./requests";

type Props = {
  label: string;
  text: string;
  rows?: number;
  hint: string;
  /** Returns the change that stores an edited text. Without it, the value is only shown. */
  save?: (text: string) => Action;
  children: ReactNode;
};

/** Shows a value, and turns it into a field where it stands. */
export function InPlace({ label, text, rows, hint, save, children }: Props) {
  const [isEditing, setEditing] = useState(false);
  const [problem, setProblem] = useState<string>();
  const pencil = useRef<HTMLButtonElement>(null);

  function close() {
    flushSync(() => setEditing(false));
    setProblem(undefined);
    pencil.current?.focus();
  }

  function submit(event: SyntheticEvent<HTMLFormElement>) {
    event.preventDefault();
    const edited = `${new FormData(event.currentTarget).get("text")}`.replaceAll("\r\n", "\n");
    if (edited === text || !save) return close();
    submitRoutine(save(edited), {}).then(close, (error) => setProblem(messageOf(error)));
  }

  if (!isEditing) {
    return (
      <div className="in-place">
        {text ? children : <span className="quiet">none</span>}
        {save && (
          <button
            ref={pencil}
            className="icon"
            aria-label={`Edit ${label.toLowerCase()}`}
            onClick={() => setEditing(true)}
          >
            <Pencil />
          </button>
        )}
      </div>
    );
  }
  const field = { name: "text", "aria-label": label, defaultValue: text, autoFocus: true };
  return (
    <form className="field" onSubmit={submit} onKeyDown={({ key }) => key === "Escape" && close()}>
      {rows ? <textarea {...field} rows={rows} /> : <input {...field} autoCapitalize="none" />}
      <Problem text={problem} />
      <div className="row">
        <button className="main">Save</button>
        <button type="button" onClick={close}>
          Cancel
        </button>
        <small>{hint}</small>
      </div>
    </form>
  );
}
