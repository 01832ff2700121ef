import { type ReactNode, createContext, useContext, useState } from "react";
import { Problem, useModule } from "../components/loading";
import { useClusterRight } from "../session";
import type { Action } from "./action";

export type Opened = { action: Action; opener: HTMLElement | null };

const OpenContext = createContext<(opened: Opened) => void>(null!);
export const useOpenAction = () => useContext(OpenContext);

/** The dialog stays open when its button disappears, as "Start" does once the instance runs. */
export function ActionHost({ children }: { children: ReactNode }) {
  const [opened, setOpened] = useState<Opened>();
  return (
    <OpenContext value={setOpened}>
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
      onClick={(event) => open({ action, opener: event.currentTarget })}
    >
      {action.verb}
    </button>
  );
}

export const AdminButton = (props: ButtonProps) =>
  useClusterRight("write") && <ActionButton {...props} />;
