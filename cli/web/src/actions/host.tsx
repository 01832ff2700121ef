import { type ReactNode, createContext, useContext, useState } from "react";
import { messageOf } from "../api/client";
import { Problem, useModule } from "../components/loading";
import { useClusterRight } from "../session";
import type { Action } from "./action";
import { submitRoutine } from "./requests";
import { showToast } from "./toasts";

export type Opened = { action: Action; opener: HTMLElement | null };

const OpenContext = createContext<(opened: Opened) => void>(null!);
export const useOpenAction = () => useContext(OpenContext);

/** The dialog stays open when its button disappears, as "Start" does once the instance runs. */
export function ActionHost({ children }: { children: ReactNode }) {
  const [opened, setOpened] = useState<Opened>();

  function open({ action, opener }: Opened) {
    if (!action.isRoutine || action.Form) return setOpened({ action, opener });
    submitRoutine(action, {}).catch((error) =>
      showToast({ title: action.title, jobIds: [], refusals: [messageOf(error)] }),
    );
  }

  return (
    <OpenContext value={open}>
      {opened && <LazyDialog {...opened} onClose={() => setOpened(undefined)} />}
      {children}
    </OpenContext>
  );
}

function LazyDialog(props: Opened & { onClose: () => void }) {
  const { data, error } = useModule("dialog", () => import("./dialog"));
  return data ? <data.ActionDialog {...props} /> : <Problem text={error?.message} />;
}

type ButtonProps = { action: Action; isMain?: boolean };

export function ActionButton({ action, isMain }: ButtonProps) {
  const open = useOpenAction();
  return (
    <button
      className={isMain ? "main" : undefined}
      onClick={(event) => event.detail < 2 && open({ action, opener: event.currentTarget })}
    >
      {action.Icon && <action.Icon />}
      {action.verb}
    </button>
  );
}

/** A button without a text, for the rows of a list. */
export function IconButton({ action }: { action: Action }) {
  const open = useOpenAction();
  return (
    <button
      className="icon"
      aria-label={action.title}
      title={action.verb}
      onClick={(event) => event.detail < 2 && open({ action, opener: event.currentTarget })}
    >
      {action.Icon && <action.Icon />}
    </button>
  );
}

export const AdminButton = (props: ButtonProps) =>
  useClusterRight("write") && <ActionButton {...props} />;
