import * as Menu from "@radix-ui/react-dropdown-menu";
import { type ComponentProps, useRef } from "react";
import type { Action } from "../actions/action";
import { useOpenAction } from "../actions/host";

/** It takes the place of a button that has just been pressed, so it begins open. */
export function OpenedMenu(props: { actions: Action[]; button: ComponentProps<"button"> }) {
  const open = useOpenAction();
  const trigger = useRef<HTMLButtonElement>(null);
  return (
    <Menu.Root modal={false} defaultOpen>
      <Menu.Trigger ref={trigger} {...props.button} />
      <Menu.Content className="menu" align="end" sideOffset={4} collisionPadding={8}>
        {props.actions.map((action) => (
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
