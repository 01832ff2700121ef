import { ChevronDown, Ellipsis } from "lucide-react";
import { type ComponentProps, useState } from "react";
import { Problem, useModule } from "../components/loading";
import type { Action } from "./action";

/** In a list, `rowName` names the object, and the button is only an icon. */
export function ActionMenu(props: { actions: (Action | false)[]; rowName?: string }) {
  const actions = props.actions.filter((action) => action !== false);
  if (!actions.length) return null;

  const button: ComponentProps<"button"> = props.rowName
    ? { className: "icon", "aria-label": `Actions for ${props.rowName}`, children: <Ellipsis /> }
    : {
        children: (
          <>
            More <ChevronDown />
          </>
        ),
      };
  return <MenuButton actions={actions} button={button} />;
}

type Props = { actions: Action[]; button: ComponentProps<"button"> };

/** Until it is first used, it is a plain button: fifty menus would slow a list down. */
function MenuButton({ actions, button }: Props) {
  const [isUsed, setUsed] = useState(false);
  if (isUsed) return <LazyMenu actions={actions} button={button} />;
  return (
    <button
      {...button}
      type="button"
      aria-haspopup="menu"
      aria-expanded={false}
      onClick={() => setUsed(true)}
      onKeyDown={({ key }) => key === "ArrowDown" && setUsed(true)}
    />
  );
}

function LazyMenu(props: Props) {
  const { data, error } = useModule("menu", () => import("../lazy/menu"));
  if (error) return <Problem text={error.message} />;
  return data ? <data.OpenedMenu {...props} /> : <button {...props.button} aria-busy />;
}
