import * as Menu from "@radix-ui/react-dropdown-menu";
import { ChevronDown, Ellipsis } from "lucide-react";
import { useRef } from "react";
import type { Action } from "./action";
import { useOpenAction } from "./host";

/** In a list, `rowName` names the object, and the button is only an icon. */
export function ActionMenu(props: { actions: (Action | false)[]; rowName?: string }) {
  const open = useOpenAction();
  const trigger = useRef<HTMLButtonElement>(null);
  const available = props.actions.filter((action) => action !== false);
  if (!available.length) return null;

  return (
    <Menu.Root modal={false}>
      {props.rowName ? (
        <Menu.Trigger ref={trigger} className="icon" aria-label={`Actions for ${props.rowName}`}>
          <Ellipsis />
        </Menu.Trigger>
      ) : (
        <Menu.Trigger ref={trigger}>
          More <ChevronDown />
        </Menu.Trigger>
      )}
      <Menu.Content className="menu" align="end" sideOffset={4} collisionPadding={8}>
        {available.map((action) => (
          <Menu.Item
            key={action.verb}
            className={action.confirmation && "bad"}
            onSelect={() => open({ action, opener: trigger.current })}
          >
            {action.verb}
          </Menu.Item>
        ))}
      </Menu.Content>
    </Menu.Root>
  );
}
